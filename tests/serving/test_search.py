"""Follows the guide to examples/search with the real model, which it downloads from Hugging Face."""

import json
import os
import re
import shutil
from collections import Counter
from pathlib import Path
from urllib.parse import urlencode

import pytest
from tests.docs.test_guide_examples import check, save_programs
from tests.docs.test_walkthroughs import ROOT, Reader
from tests.support.commands import run_command

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]
NETWORK = ("HF_HUB_", "HF_ENDPOINT", "UV_", "PIP_", "SSL_CERT_", "HTTPS_PROXY", "https_proxy")
QUESTIONS = {
    "how do I keep a password out of my code": "secrets.md",
    "run something every night": "triggers.md",
    "wait for a human to say yes": "conditions.md",
}


def test_the_guide_quotes_its_example():
    example = "".join(path.read_text() for path in (ROOT / "examples/search").glob("*.py"))
    blocks = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "docs/apps/search.md").read_text())
    assert blocks and all(block in example for block in blocks)


@pytest.mark.skipif(shutil.which("curl") is None, reason="NOT RUN: needs curl")
@pytest.mark.client
def test_the_guide_embeds_only_what_changed_and_finds_the_right_pages(tmp_path, unused_tcp_port_factory):
    reader = Reader(tmp_path, unused_tcp_port_factory(), unused_tcp_port_factory())
    reader.env |= {"UV_CACHE_DIR": str(Path.home() / ".cache/uv"), "WINGBEAT_PASS_ENV": "HF_HUB_*,HF_ENDPOINT"}
    reader.env |= {name: value for name, value in os.environ.items() if name.startswith(NETWORK)}
    pages = len(list(shutil.copytree(ROOT / "docs/tasks", reader.cwd / "docs/tasks").glob("*.md")))

    def cache(run):
        counts = Counter(status.get("cacheStatus") for status in reader.statuses(run))
        return counts["CACHE_HIT"], counts["CACHE_POPULATED"]

    def best_page(question):
        url = f"http://search-default-development.localhost:30081/search?{urlencode({'q': question})}"
        return json.loads(reader.run(f"curl -sS {url}"))[0]["page"]

    try:
        for command, expected in save_programs(reader, "apps/search.md", "To serve a newer index"):
            check(reader, command, expected)
        # The model's download counts too.
        assert (cache("all"), cache("edited")) == ((0, pages + 1), (pages, 1))
        assert {question: best_page(question) for question in QUESTIONS} == QUESTIONS
    finally:
        run_command(["wingbeat", "stop"], env=reader.env, cwd=reader.home)
