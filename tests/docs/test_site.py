"""The documentation site has every page, renders it as GitHub does, and needs no other host."""

import functools
import http.server
import re
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest
from manual.dialect import GITHUB
from manual.pages import Pages
from playwright.sync_api import expect, sync_playwright
from tests.console.conftest import FLAGS
from tests.pages.browser import find

ROOT = Path(__file__).resolve().parents[2]


def build(config: Path, folder: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "mkdocs", "build", "--config-file", config, "--site-dir", folder]
    return subprocess.run(command, capture_output=True, text=True)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, starts_processes) -> Path:
    folder = tmp_path_factory.mktemp("site")
    done = build(ROOT / "mkdocs.yml", folder)
    assert done.returncode == 0, done.stderr
    return folder


@pytest.mark.usefixtures("starts_processes")
def test_a_forgotten_page_and_broken_links_fail_the_build(tmp_path: Path) -> None:
    for name in ("scripts", "benchmarks", "CHANGELOG.md"):
        (tmp_path / name).symlink_to(ROOT / name)
    (tmp_path / "mkdocs.yml").write_text((ROOT / "mkdocs.yml").read_text())
    docs = tmp_path / "docs"
    docs.mkdir()
    (docs / "README.md").write_text("# Index\n\n## Start\n\n- [Listed](listed.md)\n")
    (docs / "listed.md").write_text("# Listed\n\n[a](../gone.py) [b](README.md#nowhere)\n")
    (docs / "forgotten.md").write_text("# Forgotten\n")
    done = build(tmp_path / "mkdocs.yml", tmp_path / "site")
    assert done.returncode == 1
    assert "3 warnings" in done.stdout + done.stderr
    assert [name for name in ("forgotten.md", "gone.py", "#nowhere") if name not in done.stderr] == []


def test_pages_have_the_same_structure_as_on_github(site: Path) -> None:
    def structure(html: str) -> Counter[str]:
        return Counter(re.findall(r"<(pre|ol|ul|li|table|td|h[1-6]|img|code|strong)\b", html))

    pages = Pages(ROOT / "docs")
    for file in pages.collect():
        if file.suffix == ".md":
            folder = site / pages.address(file).removesuffix(".md").removesuffix("README")
            article = (folder / "index.html").read_text().partition("<article")[2].partition("</article>")[0]
            assert structure(article) == structure(GITHUB.render(file.read_text())), file


def test_a_generated_page_keeps_its_title(site: Path) -> None:
    assert "<title>CLI reference - " in (site / "reference/cli/index.html").read_text()


def test_no_page_embeds_anything_from_another_host(site: Path) -> None:
    pages = {file: file.read_text() for file in site.rglob("*.html")}
    foreign = re.compile(r'<(?!a )\w+ [^>]*(?:src|href)="(?:https?:)?//')
    assert [file for file, html in pages.items() if foreign.search(html)] == []
    diagrams = [file for file, html in pages.items() if '<pre class="mermaid">' in html]
    assert diagrams
    assert diagrams == [file for file, html in pages.items() if "mermaid/mermaid.js" in html]


@pytest.fixture
def url(site: Path) -> Iterator[str]:
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.browser
def test_diagrams_and_search_work_without_other_hosts(site: Path, url: str) -> None:
    problems: list[object] = []
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=find(), args=FLAGS).new_page()
        page.on("pageerror", lambda error: problems.append(error))
        page.on("request", lambda request: request.url.startswith(url) or problems.append(request.url))
        for file in site.rglob("*.html"):
            if count := file.read_text().count('<pre class="mermaid">'):
                page.goto(url + file.relative_to(site).as_posix())
                expect(page.locator("div.mermaid")).to_have_count(count, timeout=60_000)
        page.get_by_role("textbox", name="Search").press_sequentially("PgBouncer")
        expect(page.locator(".md-search-result__list")).to_contain_text("PostgreSQL", timeout=60_000)
    assert problems == []
