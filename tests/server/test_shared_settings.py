"""A setting has the same name, syntax and file key under `up`, `serve` and `controller`."""

import re
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest

from wingbeat.cli.options import as_arguments, settings_of
from wingbeat.cli.root import cli
from wingbeat.plugins import loading
from wingbeat.settings.fields import NAMES
from wingbeat.settings.model import Settings, SettingsError, load_settings
from wingbeat.settings.retired import RETIRED_NAMES


@pytest.fixture
def config(tmp_path):
    path = tmp_path / "settings.yaml"
    path.write_text(f"storage: s3://b\nendpoint: http://flyte\ndata_dir: {tmp_path}\ngc_ttl: 2h\nqueues: {{gpu: 1}}\n")
    return path


def parsed(command, *arguments):
    return cli.get_command(None, command).make_context(command, list(map(str, arguments))).params


@pytest.mark.parametrize("command", NAMES)
def test_flags_override_variables_which_override_the_file(command, config, monkeypatch):
    def load(*arguments):
        return settings_of(parsed(command, "--config", config, *arguments), command)

    assert (load().gc_ttl, load().limits_by_queue) == (7200, {"gpu": (1, 0)})
    monkeypatch.setenv("WINGBEAT_GC_TTL", "90")
    assert load().gc_ttl == 90
    assert load("--gc-ttl", "1h").gc_ttl == 3600
    assert load("--log-level", "WARN").log_level == "warning"


def test_each_command_keeps_its_default_address(config):
    found = {name: (it.host, it.port) for name in NAMES if (it := load_settings({}, config, name))}
    assert found == {"up": ("127.0.0.1", None), "serve": ("127.0.0.1", 8090), "controller": ("0.0.0.0", 8081)}


def test_settings_of_other_commands_have_no_effect(config, monkeypatch):
    monkeypatch.setenv("WINGBEAT_NAMESPACE", "Not valid")
    settings = load_settings({}, config)
    assert (settings.endpoint, settings.namespace, settings.ignored) == ("", "flyte", ["endpoint"])


@pytest.mark.parametrize("command", ["serve", "controller"])
def test_a_cluster_does_not_read_the_default_data_folder(command, config, tmp_path, monkeypatch):
    (tmp_path / "wingbeat").mkdir()
    (tmp_path / "wingbeat" / "wingbeat.yaml").write_text("storage: s3://laptop\n")
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    with pytest.raises(SettingsError, match="set --storage, --endpoint"):
        load_settings({}, None, command)


@pytest.mark.parametrize("command", ["up", "serve"])
def test_hosts_are_repeated_or_separated_by_commas_or_spaces(command, config, monkeypatch):
    values = parsed(command, "--config", config, "--allow-host", "a,b", "--allow-host", "c")
    assert settings_of(parsed(command, *as_arguments(values)), command).allow_host == ("a", "b", "c")
    monkeypatch.setenv("WINGBEAT_ALLOW_HOST", "d e")
    assert load_settings({}, config, command).allow_host == ("d", "e")


def test_a_plugin_that_needs_a_machine_is_skipped_on_a_cluster(monkeypatch):
    factories = {
        "local": lambda services: services.machine.turns,
        "portable": lambda services: [services.limited("it")],
    }
    monkeypatch.setattr(EntryPoint, "load", lambda self: factories[self.name])
    monkeypatch.setattr(loading, "entry_points", lambda group: [EntryPoint(name, "a:b", group) for name in factories])
    services = loading.ClusterServices(**dict.fromkeys(loading.ClusterServices.__struct_fields__))
    assert loading.load_plugins(services) == ["it"]


@pytest.mark.parametrize(
    ("typo", "meant"),
    [
        ("ISOLATON", "ISOLATION"),
        ("GC_TLL", "GC_TTL"),
        ("DAT_PORT", "DATA_PORT"),
        ("AUHT", "AUTH"),
        ("AUTHENTICATION", "AUTH"),
        ("ENABLE_AUTH", "AUTH"),
        ("REQUIRE_LOGIN", "AUTH"),
        ("ADMIN_PASSWORD", "AUTH"),
        ("SECURE", "AUTH"),
        ("HTTPS", "TLS"),
        ("SSL_CERT", "TLS"),
        ("USE_TLS", "TLS"),
        ("SANDBOX", "ISOLATION"),
        ("ISOLATE_TASKS", "ISOLATION"),
        ("SSO", "OIDC_ISSUER"),
        ("OAUTH_URL", "OIDC_ISSUER"),
    ],
)
def test_a_misspelt_variable_is_refused(config, monkeypatch, typo, meant):
    monkeypatch.setenv(f"WINGBEAT_{typo}", "1")
    with pytest.raises(SettingsError, match=f"did you mean WINGBEAT_{meant}"):
        load_settings({}, config, "serve")


def test_the_variables_that_tasks_clients_and_tests_get_are_accepted(config, monkeypatch):
    root = Path(__file__).parents[2]
    sources = (file.read_text() for folder in ("src", "packages", "scripts") for file in (root / folder).rglob("*.py"))
    used = {name for text in sources for name in re.findall(r'"WINGBEAT_(\w+)"', text)}
    for name in {*used, "RUN_AUTHOR", "LESSON", "COLOUR"}:
        if name.lower() not in (*Settings.model_fields, "config"):
            monkeypatch.setenv(f"WINGBEAT_{name}", "1")
    load_settings({}, config, "serve")


def test_documented_and_retired_variables_and_those_of_kubernetes_services_are_accepted(config, monkeypatch):
    pages = (Path(__file__).parents[2] / "docs").rglob("*.md")
    documented = {name for page in pages for name in re.findall(r"\bWINGBEAT_(\w+)", page.read_text())}
    services = ("APPS", "WEBHOOK", "DATABASE", "DATA_ENDPOINT", "SLURM_DEFAULT_QUEUE")
    links = ("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT", "PORT_80_TCP", "PORT_80_TCP_ADDR")
    injected = {f"{service}_{link}" for service in services for link in links}
    for name in {*documented, *injected, *map(str.upper, RETIRED_NAMES)}:
        if name.lower() not in (*Settings.model_fields, "config"):
            monkeypatch.setenv(f"WINGBEAT_{name}", "tcp://10.0.0.1:80" if name.endswith("PORT") else "1")
    load_settings({}, config, "serve")


def test_the_one_address_that_the_sdk_rewrites_in_links_gets_a_warning(config):
    assert "port 8080" in "".join(load_settings({"public_url": "http://localhost:8090"}, config, "up").warnings())
    assert "port 8080" not in "".join(load_settings({"public_url": "http://127.0.0.1:8090"}, config, "up").warnings())
