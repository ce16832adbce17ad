"""`stop` and `status` need only the data folder."""

import pytest

from .conftest import Cli


def test_a_server_can_be_stopped_after_its_settings_became_invalid(cli: Cli, unused_port: int) -> None:
    assert cli("up", "--detach", "--port", str(unused_port)).code == 0
    file = cli.data / "wingbeat.yaml"
    try:
        for text in ("memory: plenty", "colour: red", "queues: [unclosed"):
            file.write_text(text)
            assert cli("status", WINGBEAT_CPUS="many").code == 0, text
        assert cli("stop").code == 0
        assert cli.folder.server() is None
    finally:
        file.unlink()


def test_an_invalid_config_file_still_selects_the_data_folder(cli: Cli) -> None:
    file = cli.home / "settings.yaml"
    file.write_text(f"data_dir: {cli.home}/other\nmemory: plenty\nmemory: yes\ncolour: red\ndatabase: [1]")
    result = cli("status", "--config", file, WINGBEAT_DATA_DIR="")
    assert result.code == 3
    assert f"{cli.home}/other" in result.out


@pytest.mark.parametrize("text", ["data_dir: no", "data-dir: other", "data_dir: a\ndata_dir: b"])
def test_an_unclear_data_folder_does_not_fall_back_to_the_default(cli: Cli, text: str) -> None:
    file = cli.home / "settings.yaml"
    file.write_text(text)
    result = cli("stop", "--config", file, WINGBEAT_DATA_DIR="")
    assert result.code not in (0, 3)
    assert "data_dir" in result.err


def test_config_hides_a_password_in_the_query_of_a_database_url(cli):
    shown = cli("config", WINGBEAT_DATABASE="postgresql://db/flyte?password=hunter2&sslmode=require").out
    assert "password=***&sslmode" in shown and "hunter2" not in shown
