"""Serves page.py. In this folder, run `flyte serve serve.py env`."""

import flyte
import flyte.app

env = flyte.app.AppEnvironment(
    name="birds",
    image=flyte.Image.from_debian_base().with_pip_packages("streamlit"),
    args="streamlit run page.py --server.port 8080 --server.headless true --browser.serverAddress localhost",
    include=["page.py"],
    env_vars={"WINGBEAT_STICKY": "1", "STREAMLIT_BROWSER_GATHER_USAGE_STATS": "false"},
)
