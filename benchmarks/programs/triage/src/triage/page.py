from pathlib import Path

import jinja2

FOOTER = "Edition 1."


def render(title, stats, scores, loss) -> str:
    pages = jinja2.Environment(loader=jinja2.FileSystemLoader(Path(__file__).parent), autoescape=True)
    return pages.get_template("report.html").render(title=title, stats=stats, scores=scores, loss=loss) + FOOTER
