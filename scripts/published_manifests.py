"""Manifests that other projects publish, for the API server of tests. None is kept in this repository.

Each is read from the folder that an environment variable names, plain or gzipped. Without that setting it is
downloaded once, into the cache of `tool_cache.py`.
"""

from __future__ import annotations

import dataclasses
import gzip
import hashlib
import http.client
import os
import urllib.request
from pathlib import Path
from typing import Any

import yaml
from tool_cache import CannotBuild, alone_in, cached


@dataclasses.dataclass(frozen=True, slots=True)
class Manifest:
    setting: str
    """The environment variable that names the folder."""
    name: str
    """The file in that folder, without `.gz`."""
    url: str
    sha256: str | None
    """Of the download. A file in the folder is not checked."""

    def locate(self) -> Path:
        """The file on this machine. Raises CannotBuild."""
        if not (folder := os.environ.get(self.setting)):
            return self._download()
        if (found := in_folder(self.setting, self.name)) is None:
            raise CannotBuild(f"{folder} ({self.setting}) has no {self.name}; add it from {self.url}")
        return found

    def objects(self, *kinds: str) -> list[Any]:
        """Fresh copies of its objects of these kinds. Raises CannotBuild."""
        return [each for each in read_all(self.locate()) if each["kind"] in kinds]

    def _download(self) -> Path:
        kept = cached("manifest", self.url, self.sha256 or "") / self.name
        with alone_in(kept.parent):
            if not kept.exists():
                partial = kept.with_suffix(".new")
                partial.write_bytes(self._fetch())
                partial.rename(kept)
        return kept

    def _fetch(self) -> bytes:
        hint = f"set {self.setting} to a folder with {self.name}"
        try:
            with urllib.request.urlopen(self.url, timeout=60) as response:
                content: bytes = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise CannotBuild(f"cannot download {self.url}: {error}; {hint}") from error
        if self.sha256 and hashlib.sha256(content).hexdigest() != self.sha256:
            raise CannotBuild(f"{self.url} does not have the expected checksum {self.sha256}")
        if not _is_manifest(content):  # A proxy's login page would stay in the cache.
            raise CannotBuild(f"{self.url} is not a Kubernetes manifest; {hint}")
        return content


def in_folder(setting: str, name: str) -> Path | None:
    """`name` or `name.gz`, if the environment variable `setting` names a folder that has it."""
    if not (folder := os.environ.get(setting)):
        return None
    return next((path for path in (Path(folder, name), Path(folder, f"{name}.gz")) if path.exists()), None)


def read_all(path: Path) -> list[Any]:
    return _parse(gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes())


def read(path: Path) -> Any:
    """The only object of a file."""
    (found,) = read_all(path)
    return found


def _parse(content: bytes) -> list[Any]:
    return [each for each in yaml.load_all(content, Loader=getattr(yaml, "CSafeLoader", yaml.SafeLoader)) if each]


def _is_manifest(content: bytes) -> bool:
    try:
        found = _parse(content)
    except yaml.YAMLError:
        return False
    return bool(found) and all(isinstance(each, dict) and "kind" in each for each in found)
