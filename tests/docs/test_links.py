"""Links, anchors and documentation paths resolve. External URLs are not fetched."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
FOLDERS = (".ci", "benchmarks", "deploy", "docs", "examples", "scripts", "src", "tests")
DOCS_PATH = re.compile(r"(?<![\w/.-])docs/[\w/-]+(?:\.md(?:#[\w-]+)?|\.json)?")
FOREIGN = {"docs/rseq.md"}
"""Paths in other projects' documentation."""


def files(*suffixes: str) -> list[Path]:
    found = list(ROOT.glob("[!.]*"))
    for name in FOLDERS:
        found += [path for path in (ROOT / name).rglob("*") if "/." not in path.relative_to(ROOT).as_posix()]
    return [path for path in found if path.suffix in suffixes and path.is_file()]


def prose(page: Path) -> str:
    return re.sub(r"^ *```.*?^ *```", "", page.read_text(), flags=re.M | re.S)


def links(page: Path) -> Iterator[str]:
    return (target for target in re.findall(r"\]\(([^)\s]+)\)", prose(page)) if "://" not in target)


def anchors(page: Path) -> set[str]:
    headings = re.findall(r"^#+ (.+)", prose(page), re.M)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def resolves(page: Path, target: str) -> bool:
    path, _, anchor = target.partition("#")
    file = page.parent / path if path else page
    return file.exists() and (not anchor or anchor in anchors(file))


@pytest.mark.parametrize(
    ("target", "valid"),
    [("a.md", True), ("#cpu-and-max_age", True), ("b.md", False), ("a.md#other", False), ("#comment", False)],
)
def test_the_checker_tells_good_links_from_broken_ones(tmp_path: Path, target: str, valid: bool) -> None:
    page = tmp_path / "a.md"
    page.write_text(f"## CPU, and `max_age`?\n[link]({target})\n```sh\n# comment\n```\n")
    assert [resolves(page, link) for link in links(page)] == [valid]


def test_links_and_anchors_resolve() -> None:
    assert [f"{page}: {link}" for page in files(".md") for link in links(page) if not resolves(page, link)] == []


def test_documentation_paths_in_messages_and_comments_resolve() -> None:
    sources = files("", ".py", ".sh", ".toml", ".txt", ".yaml", ".lua", ".html", ".js", ".sql")
    named = [(file, path) for file in sources for path in DOCS_PATH.findall(file.read_text(errors="replace"))]
    assert len(named) > 5
    assert [
        (file, path) for file, path in named if path not in FOREIGN and not resolves(ROOT / "README.md", path)
    ] == []


def test_every_page_is_in_an_index() -> None:
    indexes = [*(ROOT / "docs").rglob("README.md"), ROOT / "CONTRIBUTING.md"]
    listed = {(index.parent / link.partition("#")[0]).resolve() for index in indexes for link in links(index)}
    assert [
        page for page in (ROOT / "docs").rglob("*.md") if page not in indexes and page.resolve() not in listed
    ] == []
