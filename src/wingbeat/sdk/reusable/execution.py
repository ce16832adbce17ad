"""Runs an action as `a0` would, through the SDK's interface for reused processes (`flyte._internal.runtime.rusty`)."""

from __future__ import annotations

import asyncio
import contextlib
import datetime as dt
import importlib
import os
from typing import Any

from ..runtime.termination import NEEDS as TERMINATION_NEEDS
from ..runtime.unpickling import install as explain_unpickling
from .output import current

KINDS = 1000
"""Of command lines that are remembered."""
NEEDS = (
    "def flyte._bin.runtime:main(org,project,domain,run_name,name,raw_data_path,outputs_path,run_base_dir,version,"
    "image_cache,checkpoint_path,prev_checkpoint,inputs,run_start_time,tgz,pkl,dest,resolver,resolver_args)",
    "async flyte._internal.runtime.rusty:create_controller(endpoint,insecure)",
    "async flyte._internal.runtime.rusty:run_task(task,controller,org,project,domain,run_name,name,raw_data_path,"
    "output_path,run_base_dir,version,image_cache,checkpoint_path,prev_checkpoint,code_bundle,input_path,"
    "run_start_time)",
    "async flyte._internal.runtime.rusty:download_load_pkl(destination,version,pkl)",
    "async flyte._internal.runtime.rusty:download_tgz(destination,version,tgz)",
    "def flyte._internal.runtime.rusty:load_task_from_code_bundle(resolver,resolver_args)",
    "async,syncify flyte._internal.runtime.entrypoints:load_and_run_task(action,raw_data_path,output_path,"
    "run_base_dir,version,controller,resolver,resolver_args,code_bundle,input_path,run_start_time)",
    "def flyte._internal.runtime.convert:convert_from_native_to_error(err)",
    "attribute flyte._internal.runtime.convert:Error.err",
    "attribute flyte._internal.runtime.convert:Error.recoverable",
    "async flyte._internal.runtime.io:upload_error(err,output_prefix,recoverable)",
    "async flyte._internal.controllers.remote:RemoteController.watch_for_errors",
    "property flyte.models:TaskContext.attempt_number",
    *TERMINATION_NEEDS,
)
"""The worker's row in the table of internals.py."""


def follow_attempts() -> None:
    """The SDK reads the number of the attempt from the environment, which all actions here share."""
    context = importlib.import_module("flyte.models").TaskContext

    def attempt_number(self: Any) -> int:
        run = current.get()
        return int(run.request["attempt"]) - 1 if run else int(os.environ.get("FLYTE_ATTEMPT_NUMBER", "0"))

    context.attempt_number = property(attempt_number)


def separate_conditions() -> None:
    """The SDK finds a condition by its name alone, in the controller that all actions here share."""
    controller: Any = importlib.import_module("flyte._internal.controllers.remote").RemoteController
    shared: dict[str, Any] = {}

    def pending(self: Any) -> dict[str, Any]:
        return run.conditions if (run := current.get()) else shared

    controller._pending_conditions = property(pending, lambda self, value: None)


def start_time(text: str | None) -> dt.datetime:
    """As `a0` reads it: what is no time is the beginning of 1970, the same for all attempts."""
    with contextlib.suppress(ValueError, AttributeError):
        return dt.datetime.fromisoformat((text or "").strip().replace("Z", "+00:00")).astimezone(dt.timezone.utc)
    return dt.datetime(1970, 1, 1, tzinfo=dt.timezone.utc)


class CommandLine:
    """Reads the command lines of actions as `a0` does.

    Its parser takes a third of what a trivial action costs here. The lines of one task differ in plain texts alone,
    such as the path of the inputs; so each kind of line is parsed once, and those texts are put into what came of it.
    """

    def __init__(self, command: Any) -> None:
        self.command = command
        self.options = {name: option.name for option in command.params for name in option.opts if option.nargs == 1}
        self.known: dict[tuple[str, ...], dict[str, Any]] = {}

    def read(self, argv: list[str]) -> dict[str, Any]:
        """The values by the names of the options. Raises what click does."""
        kind, texts = [], {}
        rest = iter(argv)
        for word in rest:
            kind.append(word)
            if word in self.options:
                texts[self.options[word]] = next(rest, "")
        given: dict[str, Any] | None = self.known.get(tuple(kind))
        if given is None:
            given = self.command.make_context("a0", list(argv)).params
            if any(given[name] != text for name, text in texts.items()) or len(self.known) >= KINDS:
                return given  # not all are plain texts
            self.known[tuple(kind)] = given
        return {**given, **texts}


class TaskRunner:
    def __init__(self) -> None:
        self.tasks: dict[tuple[Any, ...], tuple[Any, Any]] = {}
        self.loading = asyncio.Lock()
        self.command = CommandLine(importlib.import_module("flyte._bin.runtime").main)
        self.rusty = importlib.import_module("flyte._internal.runtime.rusty")
        self.controller: Any = None

    async def execute(self, request: dict[str, Any]) -> str:
        """Run it as `a0` does. Returns the names of the files that it has left, where that can be seen from here."""
        errors = importlib.import_module("flyte.errors")
        given = self.command.read([*request["identity"], *request["argv"][1:]])
        project, domain, org = given["project"], given["domain"], given["org"]
        if run := current.get():
            run.output_path = given["outputs_path"]
        try:
            found = await self.load(given)
            if found is None:
                return await self.fail_to_load(given)
            bundle, task = found
            await self.on_loaded()
            await self.rusty.run_task(
                task=task,
                controller=self.controller,
                org=org,
                project=project,
                domain=domain,
                run_name=given["run_name"],
                name=given["name"],
                raw_data_path=given["raw_data_path"],
                output_path=given["outputs_path"],
                run_base_dir=given["run_base_dir"],
                version=given["version"],
                image_cache=given["image_cache"],
                checkpoint_path=given["checkpoint_path"],
                prev_checkpoint=given["prev_checkpoint"],
                code_bundle=bundle,
                input_path=given["inputs"],
                run_start_time=start_time(given["run_start_time"]),
            )
        except (errors.RuntimeSystemError, errors.RuntimeUserError) as error:
            convert = importlib.import_module("flyte._internal.runtime.convert")
            files = importlib.import_module("flyte._internal.runtime.io")
            said = convert.convert_from_native_to_error(error)
            await files.upload_error(said.err, given["outputs_path"], recoverable=said.recoverable)
        return written(given["outputs_path"])

    async def on_loaded(self) -> None:
        """Awaited when the current action's task is loaded, before its code starts."""

    async def load(self, given: dict[str, Any]) -> tuple[Any, Any] | None:
        """The code bundle and the task, loaded once. None when it cannot be loaded."""
        key = (given["tgz"], given["pkl"], given["resolver"], *(given["resolver_args"] or ()))
        async with self.loading:
            if key not in self.tasks:
                bundle = None
                where = {"destination": given["dest"], "version": given["version"]}
                try:
                    if given["pkl"]:
                        bundle, task = await self.rusty.download_load_pkl(**where, pkl=given["pkl"])
                    else:
                        if given["tgz"]:
                            bundle = await self.rusty.download_tgz(**where, tgz=given["tgz"])
                        task = self.rusty.load_task_from_code_bundle(given["resolver"], list(given["resolver_args"]))
                except Exception:
                    return None
                self.tasks[key] = (bundle, task)
            return self.tasks[key]

    async def fail_to_load(self, given: dict[str, Any]) -> str:
        """Have the SDK say in its own words why the task cannot be loaded: it writes the error file."""
        models = importlib.import_module("flyte.models")
        entrypoints = importlib.import_module("flyte._internal.runtime.entrypoints")
        explain_unpickling("a0")
        bundle = None
        if given["tgz"] or given["pkl"]:
            bundle = models.CodeBundle(
                tgz=given["tgz"], pkl=given["pkl"], destination=given["dest"], computed_version=given["version"]
            )
        with contextlib.suppress(Exception):
            await entrypoints.load_and_run_task(
                action=models.ActionID(**{n: given[n] for n in ("name", "run_name", "project", "domain", "org")}),
                raw_data_path=models.RawDataPath(path=given["raw_data_path"]),
                output_path=given["outputs_path"],
                run_base_dir=given["run_base_dir"],
                version=given["version"],
                controller=self.controller,
                resolver=given["resolver"],
                resolver_args=list(given["resolver_args"]),
                code_bundle=bundle,
                input_path=given["inputs"],
                run_start_time=start_time(given["run_start_time"]),
            )
        return written(given["outputs_path"])


def written(prefix: str) -> str:
    """`error` or `outputs`, and `+report`; empty where the storage is no folder."""
    if not prefix.startswith("/"):
        return ""
    for name in ("error", "outputs"):
        if os.path.exists(f"{prefix}/{name}.pb"):
            return name + ("+report" if os.path.exists(f"{prefix}/report.html") else "")
    return "nothing"
