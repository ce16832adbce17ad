"""Shows a run that a script or notebook waits for, with the follower of `wingbeat run`."""

from __future__ import annotations

import contextlib
import functools
import json
import threading
import time
from typing import Any

from flyte._initialize import get_init_config
from flyte.syncify import syncify

from ..recovery_keys import LABEL_RECOVER_FROM
from ..remote.errors import NotFound
from ..remote.routes import ActionRoutes
from ..text.commands import Selection
from ..text.printing import echo, style, unstyled
from ..text.terminal_text import safe
from .following import ending
from .following.follower import Follower, View, make_view
from .following.responses import Ending
from .following.reuse import reuse_lines
from .notebooks import is_notebook, with_source_lines
from .plans import shown_plans

OUTAGE_SECONDS = 60.0
"""After that long without the server, the SDK's own wait takes over, and raises if the outage goes on."""
_screen = threading.Lock()
"""Held while a run's progress is shown. Runs that are awaited meanwhile show only their ending."""
_views: list[View] = []
"""The view of the thread that holds `_screen`."""


class ScriptRun:
    """The `RunSource` of one of the SDK's runs. Its methods block, and must not be called in the SDK's event loop."""

    def __init__(self, run: Any) -> None:
        self.name: str = run.name
        self.url: str = run.url
        self._id = run.pb2.action.id.run
        self._routes = ActionRoutes(run.pb2.action.id)
        self._answered_at = time.monotonic()

    def connect(self) -> bool:
        """Returns whether the server is Wingbeat."""
        syncify(self._routes.details)()
        return self._routes.is_wingbeat

    def get(self, resource: str, **query: object) -> Any:
        response = syncify(self._routes.get)(resource, **query)
        self._answered_at = time.monotonic()
        return response

    def reconnect(self) -> None:
        if time.monotonic() - self._answered_at > OUTAGE_SECONDS:
            raise TimeoutError("the server is unavailable")

    def missing(self) -> Exception:
        return NotFound(f"run {self.name!r} not found")

    @functools.cached_property
    def selection(self) -> Selection:
        """If the script has named no configuration, `flyte` finds the same one, and the options only pin its server."""
        session = self._routes.session
        scheme = "http" if session.insecure else "https"
        address = session.endpoint.rpartition("://")[2].lstrip("/")
        flyte = wingbeat = endpoint = ["--endpoint", f"{scheme}://{address}"]
        if path := get_init_config().source_config_path:
            flyte = wingbeat = ["--config", str(path)]
        elif session.insecure:
            flyte = [*endpoint, "--insecure"]
        scope = ["--project", self._id.project, "--domain", self._id.domain]
        return Selection(
            flyte=flyte, flyte_scope=scope, following=wingbeat, following_scope=scope, administrative=endpoint
        )


def show(run: Any, cancelled: threading.Event) -> bool:
    """Returns after the run's ending has been shown, or False if it could not be. Raises only KeyboardInterrupt."""
    try:
        source = ScriptRun(run)
        if not source.connect():
            return False
        if not run.action.done() and _screen.acquire(blocking=False):
            try:
                _show_progress(source, make_view(err=not is_notebook()), cancelled)
            finally:
                _screen.release()
        else:
            _show_progress(source, _NoView(), cancelled)
        if not cancelled.is_set():
            _print(_ending(source, source.get("outcome")))
    except Exception:  # The SDK meets the same cause, and reports it.
        return False
    return True


def _show_progress(source: ScriptRun, view: View, cancelled: threading.Event) -> None:
    is_visible = not isinstance(view, _NoView)
    follower = Follower(source, view, with_logs=is_visible)
    if plan := shown_plans.get(source.name):
        follower.known_warnings = plan["warnings"]
    with contextlib.closing(view), contextlib.ExitStack() as stack:
        if is_visible:
            _views.append(view)
            stack.callback(_views.clear)
        view.say(safe(f"Run {source.name}: {source.url}"))
        while not (follower.finished or cancelled.is_set()):
            follower.step()


def _ending(run: ScriptRun, outcome: Ending) -> str:
    """Without the outputs, which are the script's to print."""
    for failure in outcome["failures"] if is_notebook() else ():
        failure["traceback"] = with_source_lines(run.name, failure["traceback"])
    reuse = reuse_lines(run, but=shown_plans.get(run.name))
    paragraphs = [reuse, [ending.headline(run, outcome)], *ending.failures(run, outcome)]
    if not ending.succeeded(outcome):
        labels = json.dumps({LABEL_RECOVER_FROM: run.name})
        advice = style("To keep the finished steps, start the next run with:", bold=True)
        paragraphs.append([advice, safe(f"  flyte.with_runcontext(labels={labels})")])
    return "\n".join(line for paragraph in paragraphs if paragraph for line in ("", *paragraph))


def _print(text: str) -> None:
    for view in list(_views):
        view.say(unstyled(text))
        return
    echo(text, err=not is_notebook())


class _NoView:
    def show(self, *update: object) -> None:
        pass

    def say(self, text: str, *, warning: bool = False) -> None:
        pass

    def close(self) -> None:
        pass
