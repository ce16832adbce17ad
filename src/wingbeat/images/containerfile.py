"""A recipe as a Containerfile, for podman, docker and Buildah. Pure.

It does what the Dockerfile of the SDK's local builder does of the same layers. Every command line is in JSON: no text
of an image is ever read as an instruction. What came with the image is bound to the step that needs it, with its
digest in the command, since podman does not look at bound files when it decides whether a step is the same as before.
"""

from __future__ import annotations

import json
import posixpath
import re
import shlex
from collections.abc import Callable, Sequence

from wingbeat.images.failures import BadSpec
from wingbeat.images.recipe import (
    AnyLayer,
    AptPackages,
    Commands,
    CopyConfig,
    Env,
    PipPackages,
    PoetryProject,
    PythonWheels,
    Recipe,
    Requirements,
    UvProject,
    Workdir,
    names_flyte,
)
from wingbeat.images.site import HOME
from wingbeat.images.steps import poetry_arguments
from wingbeat.images.variables import VENV

UV = ".wingbeat-uv"
"""Where the build's files have the program uv."""
SETTINGS = "settings"
"""The secret whose value is a piece of shell that sets the tools' own variables."""
CERTIFICATES = "certificates"
_PYTHON = f"{VENV}/bin/python"
_FILES = "/run/files"
_PROJECT = "/tmp/project"


def containerfile(recipe: Recipe, digest: Callable[[str], str], lines: Callable[[str], Sequence[str]]) -> str:
    """`digest` is that of a path of the context, `lines` are those of a requirements file. Raises BadSpec."""
    return "".join(f"{line}\n" for _, line in instructions(recipe, digest, lines))


def instructions(
    recipe: Recipe, digest: Callable[[str], str], lines: Callable[[str], Sequence[str]], *, user: int = 0
) -> list[tuple[str, str]]:
    """The lines of `containerfile`, each after the title of its layer. `user` owns the files that are copied."""
    sdk = f"flyte=={recipe.sdk}"
    setup = [
        "USER root",
        f'COPY ["{UV}", "/usr/bin/uv"]',
        f"ENV UV_LINK_MODE=copy UV_PYTHON={_PYTHON} VIRTUAL_ENV={VENV} PATH={VENV}/bin:$PATH",
        _run(
            f"[ -x {_PYTHON} ] || uv venv --python {recipe.python} {VENV}; "
            f"{_PYTHON} -c 'import flyte' 2>/dev/null || {_install([], [sdk])}"
        ),
    ]
    parts = [(f"base image {recipe.base}", f"FROM {_word(recipe.base)}"), *(("Python and flyte", x) for x in setup)]
    folder = HOME
    for layer in recipe.layers:
        if isinstance(layer, Workdir):
            folder = posixpath.normpath(posixpath.join(folder, layer.folder))
        step = _step(layer, sdk, folder, digest, lines)
        if user and isinstance(layer, CopyConfig):
            step = step.replace("COPY", f"COPY --chown={user}", 1)
        parts += [(layer.title(), line) for line in step.split("\n") if line]
    # Tasks may run as another user than root, and have their code there.
    last = [f"WORKDIR {_word(folder)}", _run(f"chmod a+rwx {shlex.quote(folder)}")]
    return parts + [("working folder", line) for line in last]


def _step(
    layer: AnyLayer, sdk: str, folder: str, digest: Callable[[str], str], lines: Callable[[str], Sequence[str]]
) -> str:
    at = {path: f"{_FILES}/{path}" for path in layer.paths}

    def run(*commands: str) -> str:
        seen = [f": {digest(path)}" for path in layer.paths]
        return _run(" && ".join([*seen, *commands]), layer, files=bool(seen))

    match layer:
        case Env():
            return "\n".join(f"ENV {name}={_value(value)}" for name, value in layer.variables)
        case Workdir():
            return f"WORKDIR {_word(folder)}"
        case CopyConfig():
            target = posixpath.join(folder, layer.target) if layer.target not in ("", ".") else f"{folder}/"
            source = re.sub(r"([*?\[\\])", r"\\\1", layer.source)
            return f"COPY {json.dumps([_dollars(source), _dollars(target)])}"
        case AptPackages():
            packages = shlex.join(layer.packages)
            return run("apt-get update", f"apt-get install -y --no-install-recommends {packages}") if packages else ""
        case Commands():
            # The SDK's own user means nothing: tasks run as whoever owns the data.
            return "" if layer.of_sdk else "\n".join(_run(command, layer, bare=True) for command in layer.commands)
        case PipPackages():
            return run(_install(layer.options.arguments(), _with_sdk(layer.packages, sdk))) if layer.packages else ""
        case Requirements():
            file = at[layer.file]
            named = any(names_flyte(line) or "--hash" in line for line in lines(layer.file))
            options = [*layer.options.arguments(), "-r", file]
            return run(f"cd {shlex.quote(posixpath.dirname(file))}", _install(options, [] if named else [sdk]))
        case PythonWheels():
            local = ["--find-links", at[layer.folder]]
            return run(
                _install([*local, "--no-index", "--no-deps", "--reinstall"], [layer.package]),
                _install([*layer.options.arguments(), *local], _with_sdk([layer.package], sdk)),
            )
        case UvProject():
            source = layer.source or layer.folder
            project = posixpath.normpath(posixpath.join(_PROJECT, posixpath.relpath(layer.folder, source)))
            sync = ["uv", "sync", "--active", "--inexact", "--no-editable"]
            sync += [*(["--locked"] if layer.lock else []), *layer.options.arguments()]
            lock = [shlex.join(["cp", at[layer.lock], "uv.lock"])] if layer.lock else []
            return run(*_copied(at[source], project), *lock, shlex.join(sync), f"rm -rf {_PROJECT}")
    assert isinstance(layer, PoetryProject)
    chosen, root_too = poetry_arguments(layer.extra_args)
    export = ["uv", "tool", "run", "--from", "poetry", "--with", "poetry-plugin-export", "--", "poetry", "export"]
    export += ["--format", "requirements.txt", "--without-hashes", "--no-interaction", "--output", "listed", *chosen]
    return run(
        *_copied(at[layer.pyproject], _PROJECT),
        shlex.join(["cp", at[layer.lock], "poetry.lock"]),
        shlex.join(export),
        _install(["-r", "listed"], [sdk]),
        *([_install(["--no-deps"], ["."])] if root_too else []),
        f"rm -rf {_PROJECT}",
    )


def _run(command: str, layer: AnyLayer | None = None, *, files: bool = False, bare: bool = False) -> str:
    """A step with the tools' settings and the layer's secrets. `bare` runs the very command, whatever it is."""
    mounts = [f"type=secret,id={SETTINGS}", f"type=secret,id={CERTIFICATES}"]
    mounts += ["type=cache,target=/root/.cache/uv"] if not bare else []
    mounts += [f"type=bind,target={_FILES}"] if files else []
    script = f". /run/secrets/{SETTINGS}; "
    for secret in layer.secrets if layer is not None else ():
        mounts.append(f"type=secret,id={secret.handed_in}" + (f",target={secret.file}" if secret.file else ""))
        if not secret.file or not bare:
            where = secret.file or f"/run/secrets/{secret.handed_in}"
            name = secret.variable or secret.key.replace("-", "_").upper()
            script += f'export {name}="$(cat {shlex.quote(where)})"; '
    words = ["/bin/sh", "-c", script + command]
    return f"RUN {' '.join(f'--mount={mount}' for mount in mounts)} {json.dumps(words, ensure_ascii=False)}"


def _install(options: Sequence[str], packages: Sequence[str]) -> str:
    """Into the Python that UV_PYTHON names, which a pixi layer changes."""
    return shlex.join(["uv", "pip", "install", *options, *(["--", *packages] if packages else [])])


def _with_sdk(packages: Sequence[str], sdk: str) -> list[str]:
    return [*packages, *([] if any(names_flyte(package) for package in packages) else [sdk])]


def _copied(source: str, project: str) -> list[str]:
    """Commands that make a writable copy of a folder, or of a file in a folder, and go to the project in it."""
    path = shlex.quote(source)
    return [
        f"mkdir -p {_PROJECT}",
        f"if [ -d {path} ]; then cp -r {path}/. {_PROJECT}; else cp {path} {_PROJECT}; fi",
        f"cd {shlex.quote(project)}",
    ]


def _dollars(text: str) -> str:
    return text.replace("$", "\\$")


def _word(text: str) -> str:
    if re.search(r"\s", text):
        raise BadSpec(f"{text[:80]!r} contains a space, which is not allowed there in a podman or docker image")
    return _dollars(text)


def _value(text: str) -> str:
    """Of ENV, where references to other variables are meant."""
    if "\n" in text or "\r" in text:
        raise BadSpec("an environment variable contains a line break, which is not allowed in a podman or docker image")
    return '"' + re.sub(r'\\(?!\$)|"', r"\\\g<0>", text) + '"'
