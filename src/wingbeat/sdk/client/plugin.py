"""The entry point in the group `flyte.plugins.types`, which the SDK calls wherever the plugin is installed."""

from __future__ import annotations

import importlib.util
import logging
import os
import sys
from collections.abc import Callable

from .. import bundle_credentials, bundle_imports, bundle_links, internals
from ..guards import refuse_calls
from ..remote import outputs
from ..runtime import bucket_objects, folder_uploads, packages, queues
from ..runtime.deferred import after_import
from ..values import hooks as values
from . import build_folder, code_sandbox, derived_fields, package_loading, speedups
from .internals import COMMAND_INPUTS


def register() -> None:
    """Apply each patch that fits the SDK, once per process, and warn of the others. See `guards.py`."""
    _patch("client data frame type", _installer(".frame_type"))
    _patch("client reading through the server", _register_file_system)
    register_shared()
    if "task" in internals.installed():
        return  # A task gets plain paths, and its storage is already set up.
    for feature, (module, install) in speedups.PATCHES.items():
        _speed_up(module, feature, install)
    if os.name == "posix":  # Elsewhere, no path is a server's storage folder.
        _apply(
            "client storage folder",
            "downloads from the storage folder may be read-only",
            _installer("..runtime.storage"),
        )
    _patch("client data frame reading", _installer(".frames"))
    _patch(queues.FEATURE, queues.install)
    _patch("client notes on new runs", _installer(".starts"))
    _patch_after_import("flyte.remote._run", "client progress of runs", _installer(".waiting"))
    _patch_after_import(build_folder.BUILDER, build_folder.FEATURE, build_folder.install)
    _patch("client storage detection", _installer(".session"))
    _patch("client debugger link", _installer(".debug_link"))
    _patch("client app failures", _installer(".app_failures"))
    _patch_after_import("flyte.app", "client app selection", _installer(".serving", "install_selection"))
    _patch("client app variables", _installer(".serving", "install_variables"))
    if "flyte.cli._common" in sys.modules:
        _patch(package_loading.FEATURE, package_loading.install)
    if sys.modules.keys() & {"flyte.cli._prefetch", "flyte.prefetch"}:
        _patch("client prefetch cache", _installer(".prefetch"))
    if sys.modules.keys() & {"flyte.cli._run", "flyte.cli._serve"}:
        _patch("client server hints", _installer(".server_hints"))
    if sys.modules.keys() & {"flyte.cli._run", "flyte.cli._rerun"}:
        _patch(COMMAND_INPUTS, _installer(".command_inputs"))
    _patch_after_import("flyte.remote._settings", "client settings files", _installer(".settings_yaml"))
    if "flyte.cli._proxy" in sys.modules:
        _patch("client app proxy", _installer(".app_proxy"))


def register_shared() -> None:
    """The patches that a task or app needs as well when it starts runs, even in an environment without the plugin."""
    _patch_after_import("flyte.remote._data", "client uploads in blocks", _installer(".blocks"))
    _patch_after_import("flyte.remote._data", "client directory uploads", _installer(".uploads"))
    _patch(values.FEATURE, values.install)
    _patch(bucket_objects.FEATURE, bucket_objects.install)
    _patch(folder_uploads.FEATURE, folder_uploads.install)
    _patch_after_import("flyte._code_bundle.bundle", bundle_links.FEATURE, bundle_links.install)
    _patch_after_import("flyte._code_bundle.bundle", bundle_imports.FEATURE, bundle_imports.install)
    _patch_after_import("flyte._code_bundle.bundle", bundle_credentials.FEATURE, bundle_credentials.install)
    _patch_after_import(code_sandbox.MODULE, code_sandbox.FEATURE, code_sandbox.install)
    _patch_after_import(derived_fields.MODULE, derived_fields.FEATURE, derived_fields.install)
    _patch_after_import(packages.RESOLVER, packages.FEATURE, packages.install)
    _patch_after_import("flyte.remote._action", outputs.FEATURE, outputs.install)
    _patch_after_import("flyte.remote._action", outputs.WAITING, outputs.install_waiting)


def _installer(module: str, function: str = "install") -> Callable[[], str | None]:
    """Importing a patch imports the internals that it uses, so that must wait for the probe."""
    return lambda: getattr(importlib.import_module(module, __package__), function)()


def _register_file_system() -> None:
    import fsspec

    fsspec.register_implementation("wingbeat", f"{__package__}.filesystem.ServerFileSystem", clobber=True)


def _patch(feature: str, install: Callable[[], str | None]) -> None:
    _apply(feature, internals.FEATURES[feature].without, lambda: internals.problem(feature) or install())


def _patch_after_import(module: str, feature: str, install: Callable[[], str | None]) -> None:
    def defer() -> None:
        if importlib.util.find_spec(module) is None:  # This SDK has renamed it, so the patch does not fit.
            _patch(feature, install)
        else:
            after_import(module, lambda: _patch(feature, install))

    if (mark := f"{feature}, deferred") not in internals.installed():
        internals.installed().add(mark)
        after_import(module.rpartition(".")[0], defer)


def _speed_up(module: str, feature: str, install: Callable[[], None]) -> None:
    """Without a warning if it does not fit, because only time is lost."""

    def install_if_fitting() -> None:
        if not internals.problem(feature):
            install()

    if feature not in internals.installed():
        internals.installed().add(feature)
        after_import(module, install_if_fitting)


def _apply(feature: str, without: str, install: Callable[[], str | None]) -> None:
    """`install` returns the reason if it cannot patch the SDK."""
    installed = internals.installed()
    if feature in installed:
        return
    installed.add(feature)  # Before installing: an import can make the SDK call its entry points again.
    try:
        reason = install()
    except Exception as error:
        reason = f"{type(error).__name__}: {error}"
    if reason:
        refuse_calls(feature, reason)
        # Not the SDK's logger, which writes to stdout and would break `flyte --output-format json`.
        logging.getLogger(__name__).warning(
            f"Wingbeat's feature {feature!r} does not fit flyte {importlib.import_module('flyte').__version__}, so "
            f"{without}. Reinstall the client plugin from a newer Wingbeat, or use the server's version of flyte. "
            f"Cause: {reason}"
        )
