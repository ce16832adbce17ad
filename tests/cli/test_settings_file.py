"""A setting is read as it was meant, or refused."""

import pytest

from wingbeat.settings.fields import NAMES
from wingbeat.settings.model import Settings, SettingsError, load_settings

NOT_SWITCHES = [name for name in NAMES["up"] if Settings.model_fields[name].annotation is not bool]


@pytest.fixture
def load(tmp_path):
    def load(text, encoding="utf-8"):
        (tmp_path / "settings.yaml").write_bytes(text.encode(encoding))
        return load_settings(config=tmp_path / "settings.yaml")

    return load


@pytest.mark.parametrize("word", ["yes", "off"])
def test_a_boolean_is_never_taken_for_a_number_or_a_name(load, word):
    take_off = {"apps_memory_limits", "memory_limits", "slurm_quotas"}
    for name in {*NOT_SWITCHES} - take_off:
        with pytest.raises(SettingsError, match=rf"{name} \(from .*settings.yaml\): takes a value, not a boolean"):
            load(f"{name}: {word}")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("keep_runs: 6M", "minutes or months"),
        ("keep_runs: 1:30", "not a duration"),
        ("keep_runs: .nan", "not a duration"),
        ("keep_runs: 90d\nkeep_runs: 1", "set again in line 2"),
        ("memory: 8", "8 bytes"),
        ("image_disk: 100", "100 bytes"),
        ("memory: 0.5", "less than one byte"),
        ("log_limit: 64", "64 bytes"),
        ("plugin_for: {spark: }", "needs one value"),
        ("host:", "valid string"),
    ],
)
def test_an_ambiguous_value_is_refused(load, text, message):
    with pytest.raises(SettingsError, match=message):
        load(text)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("drain: 30", 30),
        ("keep_runs: 30 days", 30 * 86400),
        ("drain: 0100", 100),
        ("gc_ttl: 2.592e+06", 30 * 86400),
        ("keep_runs:", None),
        ("drain: .5", 0.5),
        ("memory: 8_000_000_000", 8 * 10**9),
        ("memory_limits: off", "off"),
        ("slurm_quotas: on", "on"),
        ("allow_remote: yes", True),
        ("queues:\n  gpu: 1\n  urgent: 2:10\n  on: 3", ("gpu=1", "urgent=2:10", "on=3")),
        ("preload:", ()),
        ("database:", ""),
        ("project: 2026", "2026"),
        ("project: 1.10", "1.10"),
        ("domains: [2026-01-31, dev]", ("2026-01-31", "dev")),
        ("log_level: DEBUG", "debug"),
    ],
)
def test_ordinary_yaml_is_accepted(load, text, value):
    assert getattr(load(text), text.partition(":")[0]) == value


@pytest.mark.parametrize("encoding", ["utf-16", "latin-1"])
def test_a_file_in_another_encoding_is_refused_with_its_name(load, encoding):
    with pytest.raises(SettingsError, match=r"\.yaml is not UTF-8 text; save it as UTF-8"):
        load("mail_from: grüße@example.com\n", encoding)


def test_a_file_saved_on_windows_is_read(load):
    settings = load("\ufeffmail_from: grüße@example.com\r\ncpus: 2\r\n")
    assert (settings.mail_from, settings.cpus) == ("grüße@example.com", 2)


def test_start_up_and_config_state_the_retention_in_words(cli):
    options = ("--keep-runs", "2592000s", "--keep-logs", "30s")
    assert "deletes finished runs after 30 days, logs after 30 seconds" in cli("up", "--detach", *options).out
    assert ["keep_runs", "30d", "--keep-runs"] in map(str.split, cli("config", *options).out.splitlines())
    assert Settings().retention == "finished runs are kept until you prune them"
