"""As a notebook, it fails, edits a library and one task, and recovers. Its argument is the library's folder."""

import pathlib
import sys

import flyte

folder = sys.argv[1]
library = pathlib.Path(folder, "rates.py")
library.write_text("def vat():\n    return 19\n")
sys.path.insert(0, folder)

import rates  # noqa: E402

flyte.init_from_config()
env = flyte.TaskEnvironment("notebook", env_vars={"PYTHONPATH": folder})


@env.task
def load() -> int:
    return rates.vat()


@env.task
def share(amount: int) -> int:
    return amount // 0


@env.task
def main() -> int:
    return share(load())


failed = flyte.with_runcontext(interactive_mode=True).run(main)
failed.wait(quiet=True)
library.write_text("def vat():\n    return 7\n")


@env.task
def share(amount: int) -> int:  # noqa: F811
    return amount // 1


for labels in ({}, {"wingbeat.dev/rerun": "load"}):
    labels["wingbeat.dev/recover-from"] = failed.name
    run = flyte.with_runcontext(interactive_mode=True, labels=labels).run(main)
    run.wait(quiet=True)
    print("result", run.outputs()[0])
