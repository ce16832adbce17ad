"""A person in a browser, on one of the pages of programs/pages."""

import contextlib

from playwright.sync_api import sync_playwright
from tests.console import firefox
from tests.pages.browser import find
from tests.support.waiting import until

NAME, FILE, KEY = "input[type=text]", "input[type=file]", "input[type=password]"
TEXT = "document.body?.innerText ?? ''"
WATCH_PARTS = f"""(() => {{
    const read = () => ({TEXT}).match(/Part \\d/)?.[0], parts = window.parts = []
    let last = read()
    clearInterval(window.watcher)
    window.watcher = setInterval(() => {{
        const now = read()
        if (now && now !== last) parts.push(now)
        last = now
    }}, 50)
    return ""
}})()"""


class Visitor:
    """Subclasses drive a browser with `go`, `reload`, `evaluate`, `fill`, `click` and `upload`."""

    def __init__(self, patience):
        self._patience = patience

    def _until(self, condition):
        return until(condition, self._patience, lambda: self.evaluate(TEXT), interval=0.2)

    def log_in(self, url, key):
        self.go(url)
        self.fill(KEY, key)

    def reloaded_version(self):
        self.reload()
        return self._until(lambda: self.evaluate(f"({TEXT}).match(/Version \\d/)?.[0] ?? ''"))

    def sees(self, text):
        self._until(lambda: text in self.evaluate(TEXT))

    def type(self, text):
        self.fill(NAME, text)

    def stream(self):
        """The parts that were visible, in their order."""
        self.evaluate(WATCH_PARTS)
        self.click("Stream")
        return self._until(lambda: (parts := self.evaluate("parts.join()").split(","))[-1] == "Part 4" and parts)


class InChromium(Visitor):
    def __init__(self, page, patience):
        super().__init__(patience)
        self.page = page
        page.set_default_timeout(patience * 1000)

    def go(self, url):
        self.page.goto(url)

    def reload(self):
        self.page.reload()

    def evaluate(self, expression):
        return self.page.wait_for_function(f"() => [{expression}]").json_value()[0]

    def fill(self, selector, text):
        self.page.locator(selector).fill(text)
        self.page.locator(selector).press("Enter")

    def click(self, text):
        self.page.get_by_role("button", name=text).click()

    def upload(self, file):
        self.page.locator(FILE).set_input_files(file)


class InFirefox(Visitor):
    def __init__(self, tab, patience):
        super().__init__(patience)
        self._tab = tab

    def go(self, url):
        self._tab.open(url)

    def reload(self):
        self._tab.reload()

    def evaluate(self, expression):
        return self._tab.text(expression)

    def fill(self, selector, text):
        self._tab.fill(selector, text)
        self._tab.press("Enter")

    def click(self, text):
        self._tab.click("button", text)

    def upload(self, file):
        self._tab.upload(FILE, file)


@contextlib.contextmanager
def in_chromium(back_end, folder, patience):
    with sync_playwright() as playwright:
        options = ["--disable-gpu", f"--host-resolver-rules=MAP * {back_end.browser_route()}"]
        with contextlib.closing(playwright.chromium.launch(executable_path=find(), args=options)) as browser:
            yield InChromium(browser.new_context(ignore_https_errors=True).new_page(), patience)


@contextlib.contextmanager
def in_firefox(back_end, folder, patience):
    (folder / "profile").mkdir()
    with firefox.started(folder / "profile", offline=True) as tab:
        yield InFirefox(tab, patience)


BROWSERS = {"Chromium": in_chromium, "Firefox": in_firefox}
