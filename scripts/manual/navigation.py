"""The site's navigation, read from the manual's index so that there is one list of pages."""

from __future__ import annotations

import re

from manual.pages import LINK, Pages

Entry = str | dict[str, "str | list[Entry]"]


def navigation(pages: Pages) -> list[Entry]:
    """Each heading is a tab, and a list item that starts with `**Title:**` is a group in it."""
    tabs: list[Entry] = [{"Home": "README.md"}]
    for section in (pages.docs / "README.md").read_text().split("\n## ")[1:]:
        title, _, body = section.partition("\n")
        if title == "Common questions":  # Shortcuts to pages that have their place below.
            continue
        entries: list[Entry] = []
        for item in body.split("\n- "):
            listed = _listed(pages, item)
            group = re.match(r"\*\*(.+?):\*\*", item)
            entries += [{group[1]: listed}] if group else listed
        tabs.append({title: entries})
    return tabs


def _listed(pages: Pages, text: str) -> list[Entry]:
    """The pages that `text` links to."""
    return [pages.address((pages.docs / link["path"]).resolve()) for link in LINK.finditer(text) if not link["anchor"]]
