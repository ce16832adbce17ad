import time

import flask


def stream():
    def parts():
        for part in range(1, 5):
            yield f"data: Part {part}\n\n"
            time.sleep(1)

    return flask.Response(parts(), mimetype="text/event-stream")
