"""Web frameworks in their own images and a real browser, over TLS and behind a login, while their replicas change."""

import contextlib
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from .back_ends import PATIENCE, Knative, OneMachine, Slurm
from .conftest import on
from .differences import keeps_sessions
from .visitors import BROWSERS

pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(1800)]
CASES = [
    *(on(OneMachine.name, each, "Chromium") for each in ("streamlit", "gradio", "marimo", "dash", "flask")),
    on(OneMachine.name, "streamlit", "Firefox"),
    on(Slurm.name, "streamlit", "Chromium"),
    on(Knative.name, "streamlit", "Chromium"),
]
_numbers = itertools.count(1001)


def use(visitor, folder):
    """Interacts, uploads and streams, with values that the page has not shown yet."""
    number = next(_numbers)
    visitor.type(f"Ada {number}")
    visitor.sees(f"Hello, Ada {number}!")
    file = folder / f"{number}.txt"
    file.write_text("x" * number * 1000)
    visitor.upload(file)
    visitor.sees(f"{number * 1000} bytes")
    parts = visitor.stream()
    assert len(parts) > 1, "the stream was buffered"


@contextlib.contextmanager
def load(app):
    """About 20 requests a second from other visitors."""
    done = threading.Event()

    def call():
        with app.client() as client:
            while not done.wait(0.2):
                client.cookies.clear()
                assert not client.get("/robots.txt").is_server_error

    with ThreadPoolExecutor(4) as threads:
        calls = [threads.submit(call) for _ in range(4)]
        try:
            yield
        finally:
            done.set()
    for each in calls:
        each.result()


@pytest.mark.parametrize(("back_end", "framework", "browser"), CASES, indirect=["back_end"])
def test_a_page_works_across_a_wake_a_scale_up_a_rollout_and_a_broken_one(
    back_end, deploy, framework, browser, tmp_path
):
    sessions = keeps_sessions(back_end)
    app = deploy(framework, program="framework", replicas=(0, 1 + sessions), image=back_end.image_with(framework))
    with BROWSERS[browser](back_end, tmp_path, PATIENCE / 2) as visitor:
        app.until(lambda: app.status()["state"] == "idle")
        visitor.log_in(app.url, back_end.key)
        visitor.sees("Version 1")
        use(visitor, tmp_path)

        if sessions:
            with load(app):
                app.until(lambda: app.status()["replicas"] == 2)
                use(visitor, tmp_path)

        app.deploy(version=2)
        # A page with an open connection stays on its replica. The others, and those on Knative, get the new one.
        if sessions:
            use(visitor, tmp_path)
            visitor.go(app.url)
            visitor.sees("Version ")
            use(visitor, tmp_path)
        app.until(lambda: visitor.reloaded_version() == "Version 2")
        use(visitor, tmp_path)

        assert app.deploy(version=3, broken=True, check=False).code != 0
        use(visitor, tmp_path)
        assert visitor.reloaded_version() == "Version 2"
        assert app.status()["state"] == "failed"
