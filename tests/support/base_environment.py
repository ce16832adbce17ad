"""The environment with the SDK that every image starts from. It is built and compiled once for a pytest run."""

import io
import os
import platform
from importlib.metadata import version
from unittest import mock

import msgspec

from wingbeat.images import compiler, trees
from wingbeat.images.builder import Builder
from wingbeat.images.inherited import for_tools
from wingbeat.images.locks import locked
from wingbeat.images.recipe import Recipe
from wingbeat.images.running import Log
from wingbeat.images.store import READY, EnvironmentStore


class BaseEnvironment:
    """A store that has only that environment. Other stores get hard links to its files, and must not edit them."""

    def __init__(self, root):
        self._store = EnvironmentStore(root)
        recipe = Recipe(python=platform.python_version().rpartition(".")[0], sdk=version("flyte"))
        builder = Builder(self._store, Log(io.StringIO(), []), environ=for_tools(os.environ, ()), secrets={})
        with locked(root / "locks" / "tests"), mock.patch.object(compiler, "machine_is_busy", return_value=False):
            self._environment = builder.build(recipe, None)
            compiling = compiler.Compiler(self._store)
            compiling.request(self._environment)
            compiling.wait()

    def link_into(self, root):
        """Gives the store at `root` the environment, unless it has built one of its own."""
        store, digest = EnvironmentStore(root), self._environment.digest
        with store.build(digest, lambda: None) as stage:
            if stage is None:
                return
            files = store.files()
            files.create()
            with locked(files.root / "lock"):
                trees.clone(self._store.files().root, files.root, lambda *place: files.root.joinpath(*place).is_file())
            trees.clone(self._store.directory(digest), stage.directory, lambda *place: place == ("", READY))
            interpreter = str(stage.directory / "bin" / "python")
            stage.commit(msgspec.structs.replace(self._environment, interpreter=interpreter), read_only=True)
