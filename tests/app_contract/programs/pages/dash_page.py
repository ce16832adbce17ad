import base64
import os

import events
from dash import Dash, Input, Output, dcc, html

app = Dash(__name__)
server = app.server
server.add_url_rule("/events", view_func=events.stream)
app.layout = [
    html.P(f"Version {os.environ['VERSION']}"),
    dcc.Input(id="name", type="text", debounce=True),
    dcc.Upload(html.Button("File"), id="file"),
    html.Button("Stream", id="stream"),
    *(html.P(id=id) for id in ("greeting", "size", "line")),
]
app.clientside_callback(
    """() => {
        const events = new EventSource("events")
        events.onmessage = (event) => dash_clientside.set_props("line", {children: event.data})
        events.onerror = () => events.close()
    }""",
    Input("stream", "n_clicks"),
    prevent_initial_call=True,
)


@app.callback(Output("greeting", "children"), Input("name", "value"))
def greet(name):
    return f"Hello, {name or 'nobody'}!"


@app.callback(Output("size", "children"), Input("file", "contents"), prevent_initial_call=True)
def measure(contents):
    return f"{len(base64.b64decode(contents.partition(',')[2]))} bytes"
