"""Dashboards with packages of their own: Streamlit and Gradio."""

from __future__ import annotations

import flyte
from flyte.app import AppEnvironment

image = flyte.Image.from_debian_base().with_pip_packages("streamlit", "gradio")

talk = AppEnvironment(name="talk", port=7860, image=image, requires_auth=False)


@talk.server
def serve():
    import gradio

    page = gradio.Interface(lambda name: f"Hello, {name}!", "text", "text", analytics_enabled=False)
    page.launch(server_name="0.0.0.0", server_port=7860)


birds = AppEnvironment(
    name="birds",
    args="streamlit run boards/birds.py --server.port 8080 --server.headless true --browser.gatherUsageStats false"
    " --browser.serverAddress localhost",  # Without it, Streamlit asks an outside service for its address.
    include=["boards/birds.py"],
    image=image,
    requires_auth=False,
    depends_on=[talk],
)
