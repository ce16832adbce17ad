"""A page of one web framework, in an image of its own. The variable APP of the deploying shell chooses which."""

import json
import os

import flyte
import flyte.app

CHOSEN = json.loads(os.environ["APP"])
GUNICORN = "gunicorn --bind 0.0.0.0:8080 --threads 8 --chdir pages {page}:"
STREAMLIT = (
    "streamlit run pages/{page}.py --server.port 8080 --server.headless true --browser.gatherUsageStats false"
    " --browser.serverAddress localhost"  # Without it, Streamlit asks an outside service for its address.
)
FRAMEWORKS = {
    "streamlit": (["streamlit"], STREAMLIT),
    "gradio": (["gradio"], "python pages/{page}.py"),
    "marimo": (["marimo"], "marimo run pages/{page}.py --host 0.0.0.0 --port 8080 --headless --allow-origins {origin}"),
    "dash": (["dash", "gunicorn"], GUNICORN + "server"),
    "flask": (["flask", "gunicorn"], GUNICORN + "app"),
}
packages, command = FRAMEWORKS[CHOSEN["name"]]
page = f"{CHOSEN['name']}_page"
if CHOSEN.get("broken"):
    # Streamlit shows a page's error in the browser, and keeps running.
    page = "missing_page" if CHOSEN["name"] == "streamlit" else "broken_page"

env = flyte.app.AppEnvironment(
    name=CHOSEN["name"],
    image=CHOSEN.get("image") or flyte.Image.from_debian_base().with_pip_packages(*packages),
    args=command.format(page=page, origin=CHOSEN["origin"]),
    include=["pages"],
    resources=flyte.Resources(cpu="100m", memory="800Mi"),
    scaling=flyte.app.Scaling(
        replicas=tuple(CHOSEN["replicas"]),
        metric=flyte.app.Scaling.RequestRate(5),
        scaledown_after=30,  # A busy browser has taken 11 seconds between two requests of one page load.
    ),
    env_vars={
        "APP": os.environ["APP"],
        "VERSION": str(CHOSEN["version"]),
        "WINGBEAT_STICKY": "1",
        "GRADIO_ANALYTICS_ENABLED": "False",
        "MARIMO_SERVER_SKIP_UPDATE_CHECK": "1",
    },
)
