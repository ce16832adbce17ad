"""Pickles a task or an app as a notebook does, with a newer `jmespath` than the image has."""

import sys

import flyte
import flyte.app
import jmespath.parser

Newer = type("Newer", (), {"__module__": "jmespath.parser"})
jmespath.parser.Newer = Newer

plain = flyte.TaskEnvironment("notebook")
reused = flyte.TaskEnvironment("notebook-reused", reusable=flyte.ReusePolicy(replicas=1))
app = flyte.app.AppEnvironment("notebook", requires_auth=False)


@plain.task
async def task() -> str:
    return str(Newer())


@reused.task
async def reusable() -> str:
    return str(Newer())


@app.server
def serve() -> None:
    print(Newer())


if __name__ == "__main__":
    flyte.init_from_config(sys.argv[1])
    if sys.argv[2] == "app":
        flyte.with_servecontext(interactive_mode=True).serve(app)
    else:
        print(flyte.with_runcontext(interactive_mode=True).run(globals()[sys.argv[2]]).url)
