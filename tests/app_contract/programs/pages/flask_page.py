import os

import events
import flask

PAGE = """<!doctype html><title>Flask</title><p>Version {{ version }}</p>
<form method="post" action="name"><input type="text" name="name"></form>
<p>Hello, {{ session.get("name", "nobody") }}!</p>
<form method="post" action="file" enctype="multipart/form-data"><input type="file" name="file" onchange="form.submit()">
</form><p>{{ session.get("size", 0) }} bytes</p>
<button>Stream</button><p id="line"></p>
<script>document.querySelector("button").onclick = () => {
    const events = new EventSource("events")
    events.onmessage = (event) => line.textContent = event.data
    events.onerror = () => events.close()
}</script>"""

app = flask.Flask(__name__)
app.secret_key = "of the tests"
app.add_url_rule("/events", view_func=events.stream)


@app.get("/")
def home():
    return flask.render_template_string(PAGE, version=os.environ["VERSION"])


@app.post("/name")
def name():
    flask.session["name"] = flask.request.form["name"]
    return flask.redirect(flask.url_for("home", _external=True))


@app.post("/file")
def file():
    flask.session["size"] = len(flask.request.files["file"].read())
    return flask.redirect(flask.url_for("home", _external=True))
