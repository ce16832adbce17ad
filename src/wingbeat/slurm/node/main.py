"""The command of every job: `python -I main.py ROLE FOLDER NAME SECONDS`. Pending jobs name this file by its path."""

import importlib.util
import sys


def main(role: str, folder: str, name: str, elapsed: str) -> int:
    if role == "probe":
        from wingbeat.slurm.node.probe import report

        return report(folder)
    # Skip that package's `__init__.py`, which imports much of the server.
    spec = importlib.util.find_spec("wingbeat.machine")
    assert spec is not None
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    from wingbeat.slurm.node.supervisor import supervise

    return supervise(folder, name, float(elapsed), shared_folder=role == "run-shared")


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
