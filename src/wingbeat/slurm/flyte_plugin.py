"""The task types of `flyteplugins-slurm`, whose configuration describes the allocation."""

from __future__ import annotations

import json
import re
import shlex
from pathlib import Path
from typing import Any

import msgspec
from flyteidl2.core.tasks_pb2 import TaskTemplate
from flyteidl2.task.common_pb2 import Inputs
from google.protobuf.json_format import MessageToDict

from wingbeat.execution import TaskExecutionContext
from wingbeat.images.resolve import Foreign, Here, Refused, resolve
from wingbeat.machine import SCRIPT, LaunchSpec
from wingbeat.plugins.container.apptainer import OPTIONS, source_of
from wingbeat.plugins.container.requests import MOST_INPUT_BYTES, data_request
from wingbeat.plugins.protocol import PermanentPluginError
from wingbeat.sdk import runner
from wingbeat.slurm import options as sbatch
from wingbeat.slurm.environment import SHELL_VARIABLE
from wingbeat.slurm.node.protocol import FORWARDED_SIGNALS
from wingbeat.slurm.options import Options
from wingbeat.storage import COPYING_SCRIPT, Storage

FUNCTION, BATCH_SCRIPT = "slurm", "slurm_script"
MAX_SCRIPT_BYTES = 120_000
"""It is passed in a variable, which Linux limits to 128 KiB."""
_MOST_WARNINGS = 10
_SCRIPT_VARIABLE = "_WINGBEAT_SCRIPT"
_BASH = re.compile(r"#!\s*\S*/(?:env\s+(?:-S\s*)?)?(?:ba)?sh(?:\s+(.*))?")
_TRUE_ON_HOST = ("--nv", "--rocm", "--container-mount-home", "--no-container-remap-root")
_TRUE_IN_APPTAINER = ("--nv", "--container-writable", "--no-container-mount-home", "--no-container-remap-root")
"""Container flags that ask for what the job has anyway."""
_EXPORT_FUNCTIONS = 'for name in $(compgen -A function); do export -f -- "$name" || true; done'


class _Container(msgspec.Struct):
    image: str | None = None
    args: list[str] = []
    mounts: list[str] = []
    workdir: str | None = None
    srun_args: list[str] = []
    runtime: str = "pyxis"


class Config(msgspec.Struct):
    """The task's `custom`, without the connection and its secrets: the server is on the cluster."""

    sbatch: dict[str, Any] = {}
    sbatch_options: dict[str, Any] = {}
    container: _Container = msgspec.field(default_factory=_Container)
    env: dict[str, Any] = {}
    modules: list[str] = []
    script: str = ""
    outputs: dict[str, str] = {}
    output_upload: str = "connector"

    @property
    def text(self) -> str:
        return self.script.removeprefix("\ufeff").replace("\r\n", "\n")

    def options(self) -> Options:
        """The script's leading `#SBATCH` lines, overridden by the configuration. Raises ValueError."""
        fields = {name.removesuffix("_limit").replace("_", "-"): value for name, value in self.sbatch.items()}
        given = {name: _option_value(value) for name, value in (fields | self.sbatch_options).items()}
        options = sbatch.merge(sbatch.parse_script(self.text), sbatch.checked(given))
        if "singleton" in (options.get("dependency") or "") and sbatch.owned_value(self.text, "job-name"):
            raise ValueError("--dependency=singleton needs its --job-name, which Wingbeat sets; use a queue's limit")
        return options

    def entering(self) -> list[str]:
        """The commands that apply the script's `--chdir` and `--job-name`. As with Flyte's connector, it is submitted
        from the user's home folder. Raises ValueError."""
        folder, name = (sbatch.owned_value(self.text, option) for option in ("chdir", "job-name"))
        home = "" if folder.startswith("/") else "~/"
        change = f"cd {home}{shlex.quote(folder)} || exit" if folder else "cd"
        return [change, f"export SLURM_JOB_NAME={shlex.quote(name)}"] if name else [change]

    @property
    def setup(self) -> list[str]:
        """A script that asks for a login shell gets the job's, since a second login could undo the modules."""
        loads = [f"module load {shlex.quote(module)}" for module in self.modules]
        return [*loads, _EXPORT_FUNCTIONS] if "l" in self.shell_flags else loads

    @property
    def shebang(self) -> str:
        return self.text.partition("\n")[0].strip() if self.text.startswith("#!") else ""

    @property
    def shell_flags(self) -> str:
        """The letters of the options in a first line such as `#!/bin/bash -el`."""
        match = _BASH.fullmatch(self.shebang)
        words = (match[1] or "").replace("--login", "-l").split() if match else []
        return "".join(word[1:] for word in words if re.fullmatch("-[a-zA-Z]+", word))

    @property
    def step_options(self) -> tuple[str, ...]:
        return tuple(word for word in self.container.srun_args if "container" not in word.partition("=")[0])

    @property
    def apptainer_options(self) -> list[str]:
        container = self.container
        return [
            *(f"--bind={mount}" for mount in container.mounts),
            *([f"--pwd={container.workdir}"] if container.workdir else []),
            *(container.args if container.runtime == "apptainer" else []),
        ]

    def unapplied(self, *, in_apptainer: bool) -> list[str]:
        """The container's settings that the job would lack. A writable mount at its own path needs no container."""
        container = self.container
        if in_apptainer:
            words = [*(container.args if container.runtime != "apptainer" else []), *self.pyxis_options]
            return [word for word in words if word not in _TRUE_IN_APPTAINER]
        changing = [mount for mount in container.mounts if len(set(mount.removesuffix(":rw").split(":"))) > 1]
        return [
            *(["container_image"] if container.image and self.script else []),
            *(["container_workdir"] if container.workdir else []),
            *(f"the mount {mount}" for mount in changing),
            *(word for word in (*container.args, *self.pyxis_options) if word not in _TRUE_ON_HOST),
        ]

    @property
    def pyxis_options(self) -> list[str]:
        return [word for word in self.container.srun_args if word not in self.step_options]


def config_of(template: Any) -> Config | None:
    """None for other task types. Raises PermanentPluginError."""
    if template.type not in (FUNCTION, BATCH_SCRIPT):
        return None
    try:
        config = msgspec.convert(MessageToDict(template.custom), Config)
        config.options()
        config.entering()
        if template.type == BATCH_SCRIPT and not 0 < len(config.text.strip().encode()) <= MAX_SCRIPT_BYTES:
            raise ValueError(f"its script must have between 1 and {MAX_SCRIPT_BYTES} bytes")
    except (msgspec.ValidationError, ValueError) as error:
        raise _invalid(template, str(error)) from None
    return config


def with_apptainer(context: TaskExecutionContext) -> TaskExecutionContext:
    """A function task with `container_image` as its image and, if that is prebuilt, with its container's options."""
    if context.template.type != FUNCTION or (config := config_of(context.template)) is None:
        return context
    template = TaskTemplate()
    template.CopyFrom(context.template)
    if image := config.container.image:
        template.container.image = source_of(image if image.startswith("/") else image.replace("#", "/"))  # Enroot's
    if not isinstance(resolve(template.container.image, Here(interpreter="", prebuilt=True)), Foreign):
        return context
    template.config[OPTIONS] = json.dumps(config.apptainer_options)
    for name, value in config.env.items():  # A container gets only the variables that its task names.
        template.container.env.add(key=name, value=text_of(value))
    return msgspec.structs.replace(context, template=template)


def refuse_container_image(template: TaskTemplate) -> None:
    """For a server without Apptainer. Raises PermanentPluginError if a function task names a prebuilt image."""
    if template.type != FUNCTION or (config := config_of(template)) is None:
        return
    rule = resolve(config.container.image or "", Here(interpreter="", unknown="refuse"))
    if isinstance(rule, Refused):
        raise PermanentPluginError("ImageRefused", f"the container_image of task {template.id.name}: {rule.message}")


def refuse_unapplied(template: TaskTemplate) -> None:
    """After `with_apptainer`. Raises PermanentPluginError if the job would get other files, other variables or another
    interpreter than the task asks for."""
    if (config := config_of(template)) is None:
        return
    if unapplied := config.unapplied(in_apptainer=OPTIONS in template.config):
        raise _invalid(
            template,
            f"its job would run without {unapplied}. Container settings need a function task with a prebuilt image "
            'and a server with `images: apptainer`, and container_args also container_runtime="apptainer". Otherwise '
            "remove them, and use the host's paths",
        )
    if config.shebang and not _BASH.fullmatch(config.shebang):
        raise _invalid(
            template,
            f"its script begins with {config.shebang[:100]!r}, but runs in Bash; write #!/bin/bash, and start the "
            "other interpreter from there",
        )


def ignored_warning(template: Any) -> str:
    """Names a `container_image` and the script lines that have no effect, if any. Raises PermanentPluginError."""
    if (config := config_of(template)) is None:
        return ""
    warnings = []
    if config.container.image and OPTIONS not in template.config:
        warnings.append("container_image is ignored, because the job runs in the image's environment")
    sbatch.parse_script(config.text, warnings.append)
    return ". ".join(warnings[:_MOST_WARNINGS])


def with_command(context: TaskExecutionContext) -> TaskExecutionContext:
    """A script task has no container. It gets one with a placeholder, which `script_launch` replaces."""
    if context.template.type != BATCH_SCRIPT:
        return context
    template = TaskTemplate()
    template.CopyFrom(context.template)
    template.container.command[:] = [BATCH_SCRIPT]
    return msgspec.structs.replace(context, template=template)


async def script_launch(
    storage: Storage, context: TaskExecutionContext, config: Config, spec: LaunchSpec
) -> LaunchSpec:
    """Runs the script below the runner of container tasks, which stores its files as the outputs.
    Raises PermanentPluginError."""
    if config.output_upload == "job" and config.outputs and not context.paths.raw_data.startswith("/"):
        raise _invalid(context.template, 'output_upload="job" needs a storage folder; remove it: no size limit applies')
    inputs = Inputs.FromString(await storage.get(context.input_uri, limit=MOST_INPUT_BYTES))
    variables = {_variable("INPUT", each.name): _input_text(context, each.name, each.value) for each in inputs.literals}
    exports = (f'export {_variable("OUTPUT", name)}="$1"/{shlex.quote(name)}' for name in config.outputs)
    flags = "".join(f"set -{flag}; " for flag in config.shell_flags if flag in "aefuvx")
    prepare = "; ".join([f'eval "${SHELL_VARIABLE}"', f"unset {SHELL_VARIABLE}", *config.entering()])
    run = f'{prepare}; eval "set --; unset {_SCRIPT_VARIABLE}; {flags}${_SCRIPT_VARIABLE}"'
    request = {
        **data_request(context, context.template.container.data_config),
        "output_names": {name: f"${_variable('OUTPUT', name)}" for name in config.outputs},
        "forwarded_signals": FORWARDED_SIGNALS,
        "engine": "host",
        "image_used": True,
        "command": ["bash", "-c", "; ".join([*exports, run]), context.template.id.name, "\0outputs"],
        "end": [],
        "data": False,
        "withheld": ["PYTHONPATH"],
        "adapter": str(COPYING_SCRIPT),
    }
    return msgspec.structs.replace(
        spec,
        argv=(SCRIPT, str(Path(runner.__file__)), json.dumps(request)),
        env=spec.env | variables | {_SCRIPT_VARIABLE: config.text},
        private_tmp=False,
    )


def _input_text(context: TaskExecutionContext, name: str, literal: Any) -> str:
    scalar = literal.scalar
    if scalar.HasField("union"):
        return _input_text(context, name, scalar.union.value)
    if scalar.HasField("blob"):
        return str(scalar.blob.uri)
    if scalar.primitive.WhichOneof("value") not in ("integer", "float_value", "boolean", "string_value"):
        raise _invalid(context.template, f"input {name!r} cannot be a variable; pass a number, text, bool, File or Dir")
    value = runner.plain(scalar.primitive)
    return str(value).lower() if isinstance(value, bool) else str(value)


def _variable(kind: str, name: str) -> str:
    return f"FLYTE_{kind}_{re.sub('[^A-Za-z0-9_]', '_', name).upper()}"


def _option_value(value: Any) -> str | None:
    if value is None or isinstance(value, bool):
        return "" if value is False else None
    return text_of(value)


def text_of(value: Any) -> str:
    """Protobuf's Struct turns every number into a float."""
    return str(int(value) if isinstance(value, float) and value.is_integer() else value)


def _invalid(template: Any, problem: str) -> PermanentPluginError:
    return PermanentPluginError(
        "BadTaskSpecification", f"the Slurm configuration of task {template.id.name} is invalid: {problem}"
    )
