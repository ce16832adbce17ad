"""The command of every job: `python -I main.py ROLE FOLDER NAME SECONDS ...`. Pending jobs name it by its path."""

import gc
import importlib.util
import os
import site
import sys
from functools import partial


def _find_installation() -> None:
    """Add the folders of `protocol.IMPORTS_VARIABLE`, ahead of the interpreter's own packages."""
    for folder in reversed([*filter(None, os.environ.get("_WINGBEAT_IMPORTS", "").split(":"))]):
        first = next((index for index, entry in enumerate(sys.path) if entry.endswith("-packages")), len(sys.path))
        sys.path.insert(first, folder)
        site.addsitedir(folder)


def main(role: str, folder: str, name: str, elapsed: str, *more: str) -> int:
    _find_installation()
    if role == "probe":
        from wingbeat.slurm.node.probe import report

        return report(folder)
    # Skip that package's `__init__.py`, which imports much of the server.
    spec = importlib.util.find_spec("wingbeat.machine")
    assert spec is not None
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    gc.disable()  # Imports leave hardly any garbage, and what they create lasts until the exit.
    from wingbeat.slurm.node.supervisor import supervise

    gc.freeze()
    gc.enable()
    if role == "coordinate":  # `more` is srun with its options.
        from wingbeat.slurm.node.coordinator import Coordinator

        step = (*more, sys.executable, "-I", __file__, "member", folder, name, elapsed)
        return supervise(folder, name, float(elapsed), shared_folder=False, kind=partial(Coordinator, step=step))
    if role == "member":
        from wingbeat.slurm.node.member import Member

        member = partial(Member, address=os.environ["SLURM_LAUNCH_NODE_IPADDR"], port=int(more[0]), authority=more[1])
        return supervise(folder, name, float(elapsed), shared_folder=False, kind=member)
    return supervise(folder, name, float(elapsed), shared_folder=role == "run-shared")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
