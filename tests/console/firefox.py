"""A stock Firefox, driven over its built-in W3C WebDriver BiDi. Playwright needs a patched or a nightly build."""

from __future__ import annotations

import base64
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.support.waiting import until
from websockets.sync.client import ClientConnection, connect

PREFERENCES = {
    "app.normandy.enabled": False,
    "app.update.disabledForTesting": True,
    "browser.region.network.url": "",
    "datareporting.healthreport.uploadEnabled": False,
    "datareporting.policy.dataSubmissionEnabled": False,
    "datareporting.usage.uploadEnabled": False,
    "dom.push.connection.enabled": False,
    "extensions.update.enabled": False,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
    "toolkit.telemetry.enabled": False,
}
KEYS = {"Shift": "\ue008", "Control": "\ue009", "ArrowUp": "\ue013", "ArrowRight": "\ue014", "Space": " "}
KEYS["Enter"] = "\ue007"
OFFLINE = {"network.dns.forceResolve": "127.0.0.1", "network.trr.mode": 5}
"""Every host name means this machine, so Firefox needs no network namespace."""
TIMEOUT = 60
_FIND = """(selector, text) => [...document.querySelectorAll(selector)].find(
    (each) => each.checkVisibility() && !each.disabled && each.textContent.includes(text))"""

Json = dict[str, Any]


class Firefox:
    """One tab. An element is the first visible and enabled one that matches a CSS selector and contains a text."""

    def __init__(self, socket: ClientConnection) -> None:
        self._socket, self._ids = socket, itertools.count()
        self.errors: list[str] = []
        """Uncaught exceptions of the page."""
        self._call("session.new", capabilities={"alwaysMatch": {"acceptInsecureCerts": True}})
        self._call("session.subscribe", events=["log.entryAdded"])
        self._tab = self._call("browsingContext.getTree")["contexts"][0]["context"]

    def _call(self, method: str, **params: Any) -> Json:
        id = next(self._ids)
        self._socket.send(json.dumps({"id": id, "method": method, "params": params}))
        while (message := json.loads(self._socket.recv(TIMEOUT))).get("id") != id:
            if message.get("params", {}).get("type") == "javascript":
                self.errors.append(message["params"]["text"])
        assert message["type"] == "success", message
        return message["result"]

    def _evaluate(self, expression: str) -> Json:
        answer = self._call("script.evaluate", expression=expression, target={"context": self._tab}, awaitPromise=True)
        assert answer["type"] == "success", answer["exceptionDetails"]["text"]
        return answer["result"]

    def text(self, expression: str) -> str:
        """The value of a JavaScript expression, or nothing while the tab navigates."""
        with contextlib.suppress(AssertionError):
            return self._evaluate(expression)["value"]
        return ""

    def upload(self, selector: str, file: Path) -> None:
        element = {"sharedId": self._evaluate(f"document.querySelector({json.dumps(selector)})")["sharedId"]}
        self._call("input.setFiles", context=self._tab, element=element, files=[str(file)])

    def open(self, url: str, width: int = 1440, height: int = 860) -> None:
        self._call("browsingContext.setViewport", context=self._tab, viewport={"width": width, "height": height})
        self._call("browsingContext.navigate", context=self._tab, url=url, wait="complete")

    def reload(self) -> None:
        self._call("browsingContext.reload", context=self._tab, wait="complete")

    def wait(self, selector: str, text: str = "", then: str = "true") -> Json:
        """For an element `e` of which the JavaScript expression `then` is true."""
        expression = f"((e) => e && ({then}) ? e : null)(({_FIND})(...{json.dumps([selector, text])}))"
        id = until(lambda: self._evaluate(expression).get("sharedId"), TIMEOUT, f"{selector} with {text!r} and {then}")
        return {"sharedId": id}

    def wait_in_view(self, selector: str, text: str = "") -> None:
        inside = "r.top >= 0 && r.left >= 0 && r.bottom <= innerHeight && r.right <= innerWidth"
        self.wait(selector, text, f"((r) => {inside})(e.getBoundingClientRect())")

    def click(self, selector: str, text: str = "", *, holding: str = "") -> None:
        element = self.wait(selector, text, "e.scrollIntoView({block: 'nearest', inline: 'nearest'}), true")
        move = {"type": "pointerMove", "x": 0, "y": 0, "origin": {"type": "element", "element": element}}
        with self._holding(holding):
            self._perform("pointer", [move, {"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}])

    def press(self, *keys: str, holding: str = "") -> None:
        with self._holding(holding):
            self._perform("key", [{"type": t, "value": KEYS.get(k, k)} for k in keys for t in ("keyDown", "keyUp")])

    def fill(self, selector: str, text: str) -> None:
        self.click(selector)
        self.press("a", holding="Control")
        self.press(*text)

    @contextlib.contextmanager
    def _holding(self, key: str) -> Iterator[None]:
        if key:
            self._perform("key", [{"type": "keyDown", "value": KEYS[key]}])
        yield
        if key:
            self._perform("key", [{"type": "keyUp", "value": KEYS[key]}])

    def _perform(self, device: str, actions: list[Json]) -> None:
        source = {"type": device, "id": device, "actions": actions}
        self._call("input.performActions", context=self._tab, actions=[source])

    def screenshot(self, name: str) -> None:
        if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
            data = self._call("browsingContext.captureScreenshot", context=self._tab)["data"]
            Path(folder, f"{name}-firefox.png").write_bytes(base64.b64decode(data))


@contextlib.contextmanager
def started(profile: Path, *, offline: bool = False) -> Iterator[Firefox]:
    program = shutil.which("firefox-esr") or shutil.which("firefox")
    assert program, "these tests need Firefox on PATH"
    preferences = PREFERENCES | (OFFLINE if offline else {})
    (profile / "user.js").write_text("".join(f'user_pref("{k}", {json.dumps(v)});\n' for k, v in preferences.items()))
    command = [program, "--headless", "--no-remote", "--profile", str(profile), "--remote-debugging-port", "0"]
    env = {**os.environ, "HOME": str(profile), "MOZ_CRASHREPORTER_DISABLE": "1"}
    with (profile / "output.log").open("w") as log:
        process = subprocess.Popen([*command, "about:blank"], env=env, stdout=log, stderr=log, start_new_session=True)
    try:
        announced = profile / "WebDriverBiDiServer.json"
        address = json.loads(until(lambda: announced.exists() and announced.read_text(), TIMEOUT, "Firefox's port"))
        url = f"ws://{address['ws_host']}:{address['ws_port']}/session"
        with connect(url, max_size=None, proxy=None, ping_interval=None, open_timeout=TIMEOUT) as socket:
            yield Firefox(socket)
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
