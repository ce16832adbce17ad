"""Reads Flyte's own configuration files, and reports what Wingbeat does not use of them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import reduce
from pathlib import Path
from typing import Any

import msgspec
import yaml  # type: ignore[import-untyped]

from wingbeat.common.text import read_text
from wingbeat.plugins.pod.settings import PodSettings
from wingbeat.settings.pod_file import PodFile, known_keys, mapping, merged, seconds
from wingbeat.settings.quantities import parse_addresses, parse_links

Document = dict[str, Any]
_EXECUTOR_SECTIONS = {"plugins", "executor", "storage", "tasks"}
"""Reported key by key. The other sections configure the control plane, and are reported as a whole."""
_SECTIONS = {*_EXECUTOR_SECTIONS, "logger", "runs", "actions", "webhook"}
_S3_VARIABLES = {
    "AWS_REGION": ("region", "region"),
    "FLYTE_AWS_ENDPOINT": ("endpoint", "endpoint"),
    "FLYTE_AWS_ACCESS_KEY_ID": ("access_key_id", "access-key"),
    "FLYTE_AWS_SECRET_ACCESS_KEY": ("secret_key", "secret-key"),
}
"""Each with its key in `storage.stow.config`, and in the older `storage.connection`."""


class Imported(msgspec.Struct, kw_only=True):
    pods: PodSettings = PodSettings()
    pod_values: dict[str, Any] = {}
    """Those of `pods` that were set."""
    settings: dict[str, Any] = {}
    variables: dict[str, str] = {}
    """For the server's own access to the bucket."""
    ignored: list[str] = []
    leader_elect: bool = False

    @property
    def report(self) -> str:
        return f"ignoring these Flyte settings: {', '.join(self.ignored)}"


def load(flyte_config: Path | None, pods: Path | None) -> Imported:
    """Raises ValueError."""
    return convert(read(flyte_config) if flyte_config else [], str(flyte_config), pods)


def read(path: Path, what: str = "Flyte configuration") -> list[Document]:
    """The documents of a file, a ConfigMap manifest or a folder, in the order in which Flyte merges them."""
    try:
        files = sorted(each for each in path.iterdir() if each.suffix in (".yaml", ".yml")) if path.is_dir() else [path]
        if not files:
            raise ValueError("the folder has no .yaml files")
        return [document for file in files for document in _parse(read_text(file), file.name)]
    except OSError as error:
        raise ValueError(f"cannot read the {what} {path}: {error.strerror}") from None
    except ValueError as error:
        raise ValueError(f"invalid {what} in {path}: {error}") from None


def unpack(document: Document) -> list[Document]:
    """The files in a ConfigMap. Other Kubernetes objects, as `helm template` prints them, have none."""
    if "kind" not in document:
        return [document]
    files = sorted(mapping(document.get("data")).items()) if document["kind"] == "ConfigMap" else []
    return [each for name, text in files if name.endswith((".yaml", ".yml")) for each in _parse(str(text), name)]


def _parse(text: str, name: str) -> list[Document]:
    text = text.replace("---\n\ufeff", "---\n")  # The chart appends the user's file, BOM and all, to its own.
    try:
        return [each for document in yaml.safe_load_all(text) for each in unpack(mapping(document))]
    except yaml.YAMLError as error:
        # The full message quotes the line, which may hold a password.
        line = f" in line {mark.line + 1}" if (mark := getattr(error, "problem_mark", None)) else ""
        raise ValueError(f"{name} is not valid YAML{line}") from None


def convert(documents: list[Document], source: str, pods: Path | None) -> Imported:
    """Flyte's `documents`, overridden by the file `pods`. Of Flyte's sections, that file only sets those for pods."""
    return _convert(documents, source, read(pods, "pod settings") if pods else [], str(pods or ""))


def pods_schema() -> Document:
    """The part of `check_pods` that Helm can do: a mapping is a Flyte file, a manifest, or has only known keys."""
    foreign = [{"required": [key]} for key in sorted({*_SECTIONS, "kind"})]
    known = {"patternProperties": {f"(?i)^({'|'.join(known_keys())})$": True}, "additionalProperties": False}
    return {"if": {"anyOf": foreign}, "else": known}


def check_pods(value: Document | str | None) -> None:
    """Validate the chart's `pods`. Raises ValueError."""
    _convert([], "", _parse(value, "`pods`") if isinstance(value, str) else [value or {}], "`pods`")


def _convert(documents: list[Document], source: str, own: list[Document], pods: str) -> Imported:
    result, layers = Imported(), PodFile()
    config, in_pods = _Config(documents), _Config([each for each in own if each.keys() & _SECTIONS])
    where = f"Flyte configuration in {source}"
    try:
        layers.add(config.pod_section(), from_flyte=True)
        result.settings = _settings(config, layers.values.get("default-env-vars", {}))
        result.leader_elect = str(config.take("executor.leaderElect")).lower() == "true"
        for name, (key, older) in _S3_VARIABLES.items():
            if value := config.take(f"storage.stow.config.{key}") or config.take(f"storage.connection.{older}"):
                result.variables[name] = str(value)
        if "://" not in result.variables.get("FLYTE_AWS_ENDPOINT", "://"):
            plain = config.take("storage.stow.config.disable_ssl") or config.take("storage.connection.disable-ssl")
            scheme = "http" if plain else "https"
            result.variables["FLYTE_AWS_ENDPOINT"] = f"{scheme}://{result.variables['FLYTE_AWS_ENDPOINT']}"
        where = f"pod settings in {pods}" if pods else where
        layers.add(in_pods.pod_section(), from_flyte=True)
        for each in own:
            if not each.keys() & _SECTIONS:
                layers.add(each, from_flyte=False)
        result.pods, result.pod_values = layers.settings(), layers.values
    except (ValueError, TypeError) as error:
        raise ValueError(f"invalid {where}: {error}") from None
    result.ignored = sorted({*config.left(), *in_pods.left(), *(f"plugins.k8s.{key}" for key in layers.ignored)})
    return result


class _Config:
    """Merged documents. What is not taken out is reported as ignored. Keys are case-insensitive, as in Flyte."""

    def __init__(self, documents: list[Document]) -> None:
        self._tree: Document = reduce(merged, documents, {})
        self.unusable: list[str] = []
        """Keys that were taken out, but cannot be applied."""

    def take(self, path: str, parse: Callable[[Any], Any] = lambda value: value) -> Any:
        """None if it is not set, or if `parse` returns None; the key then stays."""
        value: Any = self._tree
        for name in path.lower().split("."):
            parent = value if isinstance(value, dict) else {}
            key = next((key for key in parent if str(key).lower() == name), None)
            value = parent.get(key)
        try:
            value = None if value is None else parse(value)
        except ValueError as error:
            raise ValueError(f"{path}: {error}") from None
        if value is not None:
            del parent[key]
        return value

    def pod_section(self) -> Document:
        account = self.take("executor.defaultK8sServiceAccount")
        return {"default-service-account": account or None, **(self.take("plugins.k8s", mapping) or {})}

    def left(self) -> Iterator[str]:
        yield from self.unusable
        for name, section in self._tree.items():
            keys = list(_leaves(name, section))
            yield from keys if name in _EXECUTOR_SECTIONS or keys in ([], [name]) else [f"{name}.*"]


def _leaves(path: str, value: Any) -> Iterator[str]:
    if isinstance(value, dict):
        for key, each in value.items():
            yield from _leaves(f"{path}.{key}", each)
    elif value not in (None, "", []):
        yield path


def _settings(config: _Config, variables: dict[str, str]) -> dict[str, Any]:
    config.take("storage.type")
    scheme = config.take("storage.stow.kind", {"s3": "s3", "google": "gs", "azure": "abfs"}.get) or "s3"
    bucket = config.take("storage.container")
    endpoint = variables.get("_U_EP_OVERRIDE")
    settings = {
        "storage": config.take("runs.storagePrefix") or (bucket and f"{scheme}://{bucket}"),
        "endpoint": endpoint and _url(endpoint, variables.get("_U_INSECURE")),
        "namespace": config.take("actions.kubernetes.namespace"),
        "events": config.take("executor.eventsServiceURL", _remote),
        "cache": config.take("executor.cacheServiceURL", _remote),
        "cluster": config.take("executor.cluster", str),
        "max_system_failures": config.take("executor.maxSystemFailures") or None,  # Flyte reads 0 as its default.
        "gc_interval": config.take("executor.gc.interval", seconds),
        "gc_ttl": config.take("executor.gc.maxTTL", lambda ttl: 0 if str(ttl).startswith("-") else seconds(ttl)),
        "connectors": parse_addresses(_connectors(config)),
        "log_links": tuple(_log_links(config)),
    }
    return {name: value for name, value in settings.items() if value not in (None, "", ())}


def _url(address: str, insecure: Any) -> str:
    if address.startswith(("http://", "https://")):
        return address
    return f"{'http' if str(insecure).lower() in ('true', '1') else 'https'}://{address.rpartition('/')[2]}"


def _remote(url: Any) -> str | None:
    """Flyte's own loopback addresses are of no use in another pod."""
    return None if re.search(r"//(localhost|127\.|0\.0\.0\.0|\[::1?\])", str(url)) else str(url)


def _connectors(config: _Config) -> Iterator[str]:
    section = "plugins.connector-service"
    named = config.take(f"{section}.connectors", mapping) or {}
    entries = {f"connectors.{name}": entry for name, entry in named.items()}
    for key, given in {"defaultConnector": config.take(f"{section}.defaultConnector"), **entries}.items():
        entry = mapping(given)
        if address := entry.pop("endpoint", ""):
            yield _url(str(address), entry.pop("insecure", False))
        config.unusable += _leaves(f"{section}.{key}", entry)


def _log_links(config: _Config) -> Iterator[str]:
    for key, link in _link_templates(config):
        try:
            parse_links([link])
        except ValueError:
            config.unusable.append(key)
        else:
            yield link


def _link_templates(config: _Config) -> Iterator[tuple[str, str]]:
    for name in ("kubernetes", "cloudwatch", "stackdriver"):
        if config.take(f"plugins.logs.{name}-enabled"):
            uri = config.take(f"plugins.logs.{name}-template-uri")
            yield f"plugins.logs.{name}-enabled", f"{name.capitalize()} Logs={uri}"
    for each in config.take("plugins.logs.templates") or ():
        entry = {key.lower(): value for key, value in mapping(each).items()}
        name = str(entry.get("displayname") or "Logs")
        for number, uri in enumerate(entry.get("templateuris") or (), 1):
            yield f"plugins.logs.templates[{name}]", f"{name}={uri}" if number == 1 else f"{name} {number}={uri}"
