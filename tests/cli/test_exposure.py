"""Commands that leave keys or passwords in reach of tasks say so."""

import pytest
from tests.backup.conftest import FIXTURE
from tests.support.cli import Cli

from wingbeat.cli.exposure import warn_of_passwords


def test_backup_and_restore_say_who_can_read_the_file(cli: Cli, tmp_path) -> None:
    for command, file in (("restore", FIXTURE), ("backup", tmp_path / "copy.tar.gz")):
        result = cli(command, file)
        assert result.code == 0, result.text
        assert f"{file}, then so can every task and app under `--isolation host`" in result.flat


@pytest.mark.parametrize("url", ["postgresql://ada:hunter2@db/w", "postgresql://db/w?user=ada&password=hunter2"])
def test_a_password_on_the_command_line_is_reported_and_not_repeated(capsys, url: str) -> None:
    warn_of_passwords(["--auth", "--public-url=https://example.com:8090/@", "--database=postgresql://ada@db:5432/w"])
    assert not capsys.readouterr().err
    warn_of_passwords([f"--database={url}"])
    said = capsys.readouterr().err
    assert "password in --database" in said and "hunter2" not in said
