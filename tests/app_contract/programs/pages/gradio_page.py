import os
import time
from pathlib import Path

import gradio as gr


def stream():
    for part in range(1, 5):
        yield f"Part {part}"
        time.sleep(1)


with gr.Blocks(analytics_enabled=False, title="Gradio") as page:
    gr.Markdown(f"Version {os.environ['VERSION']}")
    name, greeting = gr.Textbox(label="Name", max_lines=1), gr.Markdown()
    name.submit(lambda text: f"Hello, {text}!", name, greeting)
    file, size = gr.UploadButton("File"), gr.Markdown()
    file.upload(lambda path: f"{Path(path).stat().st_size} bytes", file, size)
    button, line = gr.Button("Stream"), gr.Markdown()
    # By default, Gradio ignores a click while the previous stream is still open.
    button.click(stream, None, line, show_progress="hidden", trigger_mode="multiple")

page.launch(server_name="0.0.0.0", server_port=8080)
