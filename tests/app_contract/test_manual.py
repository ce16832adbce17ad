"""The manual's pages on back ends and on Streamlit."""

import os
import re
from pathlib import Path

import pytest

from . import differences
from .back_ends import PATIENCE, App, OneMachine
from .conftest import on
from .visitors import in_chromium

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples" / "birds"


def test_the_table_of_differences_is_current():
    assert differences.PAGE.read_text() == differences.page(), "run: make docs"


def test_the_streamlit_guide_quotes_its_example():
    (block,) = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "docs/apps/streamlit.md").read_text())
    assert block in (EXAMPLE / "serve.py").read_text()


@pytest.mark.browser
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize("back_end", [on(OneMachine.name)], indirect=True)
def test_the_streamlit_example_charts_its_file(back_end, tmp_path):
    """With TUTORIAL_PICTURES, it saves the guide's picture in that folder."""
    back_end.server.flyte("serve", "serve.py", "env", cwd=EXAMPLE, timeout=2 * PATIENCE)
    app = App(back_end, "birds")
    with in_chromium(back_end, tmp_path, PATIENCE) as visitor:
        visitor.page.set_viewport_size({"width": 900, "height": 620})
        visitor.log_in(app.url, back_end.key)
        visitor.upload(EXAMPLE / "counts.csv")
        visitor.sees("43 birds of 5 species")
        visitor.sees("Goldfinch")
        if folder := os.environ.get("TUTORIAL_PICTURES"):
            visitor.page.screenshot(path=Path(folder, "streamlit.png"))
    app.delete()
