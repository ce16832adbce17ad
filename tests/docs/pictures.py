"""Takes the tutorial's pictures of the console, from a server on which it has run, and the README's of a terminal."""

import html
from collections.abc import Iterator
from pathlib import Path

from playwright.sync_api import Page, expect, sync_playwright
from tests.console.conftest import FLAGS, PROJECT
from tests.pages.browser import find
from tests.support.terminal import Terminal

TIMEOUT = 60_000
COLORS = {
    "red": "#f47067",
    "green": "#57ab5a",
    "brown": "#daaa3f",
    "blue": "#6cb6ff",
    "magenta": "#dcbdfb",
    "cyan": "#56d4dd",
}
STYLE = """<style>body { margin: 0; display: inline-flex; background: transparent }
pre { margin: 0; padding: 14px; border-radius: 8px; background: #1c2128; color: #cdd9e5;
font: 15px/18px "DejaVu Sans Mono", monospace } i { display: inline-block; width: 1ch; font-style: normal }</style>"""


def views(page: Page) -> Iterator[str]:
    """Yields the name of each view once it shows what the tutorial says."""
    rows = page.get_by_role("treeitem")
    page.goto(f"{PROJECT}/runs/first")
    rows.filter(has_text="publish").click()
    page.get_by_role("tab", name="Report").click()
    expect(page.frame_locator("iframe").get_by_role("row")).to_have_count(3, timeout=TIMEOUT)
    yield "report"

    page.goto(f"{PROJECT}/runs/second?tab=logs")
    expect(rows.filter(has_text="cached")).to_have_count(3, timeout=TIMEOUT)
    expect(page.get_by_role("log")).to_contain_text("best of 4 trials", timeout=TIMEOUT)
    rows.filter(has_text="gamma=0.1, cached").click()
    page.get_by_role("tab", name="Overview").click()
    expect(page.get_by_role("link", name="first", exact=True)).to_be_visible(timeout=TIMEOUT)
    yield "cache"

    page.goto(f"{PROJECT}/apps/wine")
    expect(page.get_by_role("log")).to_contain_text("/predict", timeout=TIMEOUT)
    yield "app"


def take_pictures(url: str, folder: Path) -> list[str]:
    names = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find(), args=FLAGS)
        page = browser.new_page(base_url=url, viewport={"width": 1600, "height": 600}, timezone_id="UTC")
        for view in views(page):
            names.append(f"tutorial-{view}.png")
            page.screenshot(path=folder / names[-1], animations="disabled")
    return names


def screen_html(terminal: Terminal, lines: range) -> str:
    screen = terminal.screen
    rows = (
        "".join(
            f'<i style="color: {COLORS.get(cell.fg, "inherit")}; font-weight: {700 if cell.bold else 400}">'
            f"{html.escape(cell.data)}</i>"
            for cell in (screen.buffer[y][x] for x in range(screen.columns))
        )
        for y in lines
    )
    return "<pre>" + "\n".join(rows) + "</pre>"


def take_terminal_picture(env: dict[str, str], cwd: Path, path: Path) -> None:
    """The end of a real `wingbeat dev` session: the first round's failure, and the round that the fix starts."""
    program = cwd / "features.py"
    with Terminal(["wingbeat", "dev", program.name, "main"], env, cwd, columns=112, rows=100) as terminal:
        terminal.until(lambda text: "Waiting for a save" in text)
        program.write_text(program.read_text().replace("scores.argmax()", "np.argmax(scores)"))
        text = terminal.until(lambda text: text.count("Waiting for a save") == 2)
        assert "Reuse score (5 calls)" in text and 'o0 = "flavanoids"' in text
        first = next(y for y, line in enumerate(terminal.screen.display) if line.startswith("Failed first: rank"))
        screen = screen_html(terminal, range(first, terminal.screen.cursor.y))
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=find(), args=FLAGS).new_page()
        page.set_content(STYLE + screen)
        page.locator("body").screenshot(path=path, omit_background=True)
