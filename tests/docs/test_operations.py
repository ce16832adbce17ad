"""The pages for operators match the chart and the test stages."""

import re
from pathlib import Path

from ci.table import load

from wingbeat.server.kubernetes.chart import common
from wingbeat.server.kubernetes.chart.monitoring import ALERTS

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def test_every_shipped_alert_has_instructions_with_its_severity_and_delay() -> None:
    documented = dict(re.findall(r"^## (\w+)\n\n\*\*(.+?)\.\*\*", (DOCS / "operations/alerts.md").read_text(), re.M))
    assert documented == {
        f"Wingbeat{name}": f"{severity.title()}, after {delay}".removesuffix(", after 0m")
        for name, severity, delay, *_ in ALERTS
    }
    chart = (ROOT / "deploy/helm/wingbeat/templates/monitoring.yaml").read_text()
    assert set(re.findall(r'alert: "?(\w+)', chart)) == set(documented)


def test_the_alerts_page_quotes_real_log_lines() -> None:
    quoted = re.findall(r'(?<=\s)"([\w ]+)"', (DOCS / "operations/alerts.md").read_text())
    source = "".join(path.read_text() for path in (ROOT / "src").rglob("*.py"))
    assert quoted
    assert [line for line in quoted if line not in source] == []


def test_the_topology_lists_the_ports_of_the_chart() -> None:
    listed = re.findall(r"^\| (\d+) \|", (DOCS / "kubernetes/topology.md").read_text(), re.M)
    assert set(map(int, listed)) == {port for name, port in vars(common).items() if name.endswith("PORT")}


def test_every_tested_claim_of_the_support_matrix_names_its_stages() -> None:
    section = (DOCS / "development/coverage.md").read_text()
    cells = re.findall(r"^\| .+? \| (.+?) \|", section, re.M)[1:]
    stages = load(ROOT / ".ci" / "stages.toml").stages
    assert cells
    for claim in "; ".join(cells).split("; "):
        named = re.search(r" \(`([^()]+)`\)$", claim)
        assert named, f"end this with its stages in parentheses: {claim}"
        assert set(named[1].split("`, `")) <= set(stages), claim


def test_commands_for_a_shared_server_use_the_data_folder_and_user_of_the_system_unit():
    unit = dict(re.findall(r"^(\w+)=(.+)", (ROOT / "deploy/systemd/wingbeat.service").read_text(), re.M))
    program, data_dir = unit["ExecStart"].split(" up ")
    for page in ("hosts", "production", "upgrade"):
        commands = re.findall(rf"(sudo.*) {program} (\w+) (.*)", (DOCS / f"operations/{page}.md").read_text())
        assert commands, page
        for sudo, name, options in commands:
            assert data_dir in options, (page, name)
            assert sudo == ("sudo" if name in ("users", "backup") else f"sudo -u {unit['User']}"), (page, name)
