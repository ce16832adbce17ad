"""Released names are forwarded on first use, and the code behind them stays out of Wingbeat's own processes."""

import importlib.resources
import os
import subprocess
import sys
from importlib import import_module
from importlib.machinery import SourceFileLoader

import pytest
from tests.compatibility.surface import SOURCE

from wingbeat._aliases import ALIASES, MEMBERS, NAMES, RENAMED
from wingbeat.apps.backend import AppId
from wingbeat.apps.service import AppServing

OLD_PATHS = {new: old for old, new in ALIASES.items()}


def python(*arguments, **options):
    done = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.parametrize("module", sorted(NAMES.keys() - {"wingbeat.machine.zygote"}))
def test_a_moved_name_is_the_same_object_by_attribute_import_and_star_import(module):
    path, starred = OLD_PATHS.get(module, module), {}
    exec(f"from {path} import *", starred)
    for name, source in NAMES[module].items():
        named = {}
        exec(f"from {path} import {name}", named)
        assert getattr(import_module(source), name) is getattr(sys.modules[module], name) is named[name]
        assert starred[name] is named[name]
    assert not hasattr(sys.modules[module], "never_released")


@pytest.mark.parametrize("module", sorted(RENAMED))
def test_a_renamed_name_is_the_same_object_by_import_and_star_import(module):
    path, starred = OLD_PATHS.get(module, module), {}
    exec(f"from {path} import *", starred)
    for old, new in RENAMED[module].items():
        named = {}
        exec(f"from {path} import {old}", named)
        assert vars(sys.modules[module])[new] is named[old] is starred[old] is starred[new]


def test_the_zygote_module_has_the_names_of_the_forkserver():
    starred = {}
    exec("from wingbeat.machine.zygote import *", starred)
    assert {"main", "Zygote", "SharedLog", "run_child", "PRELOAD", "skip_git"} <= starred.keys()
    assert not hasattr(sys.modules["wingbeat.machine.zygote"], "never_released")


@pytest.mark.usefixtures("starts_processes")
def test_importing_every_live_module_imports_of_the_legacy_code_only_members_of_classes():
    paths = (path.relative_to(SOURCE.parent).with_suffix("") for path in SOURCE.rglob("*.py"))
    live = [path for path in paths if not {"_legacy", "__main__", "startup"} & set(path.parts)]
    program = "import sys\n" + "".join(f"import {'.'.join(path.parts).removesuffix('.__init__')}\n" for path in live)
    assert len(live) > 500
    imported = python("-c", program + "print(*[name for name in sys.modules if 'wingbeat._legacy.' in name])")
    assert set(imported.split()) == {"wingbeat._legacy.members", "wingbeat._legacy.renamed_methods", *MEMBERS.values()}


def test_a_module_with_former_names_keeps_its_own_loader():
    module = import_module("wingbeat.engine")
    assert type(module.__loader__) is type(module.__spec__.loader) is SourceFileLoader
    assert importlib.resources.files(module).joinpath("controller.py").is_file()


@pytest.mark.usefixtures("starts_processes")
def test_the_copying_script_still_loads_and_runs_by_path():
    script = str(SOURCE / "storage" / "copying.py")
    assert python("-c", f"import runpy; print(repr(runpy.run_path({script!r})['install']()))") == "''"
    assert "--inputs" in python(script, "a0", "--help", env={**os.environ, "DO_NOT_TRACK": "1"})


def test_members_that_only_released_callers_use():
    serving = object.__new__(AppServing)
    serving.reconciler = reconciler = object()
    assert serving.keeper is reconciler
    serving.keeper = None
    assert serving.keeper is None
    app = AppId("org", "shop", "staging", "search")
    assert (app.for_flyte, app.for_wingbeat) == ("search --project shop --domain staging", "shop/staging/search")
