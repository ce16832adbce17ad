"""Raw containers: `flyte.extras.ContainerTask`, in the sandbox of this computer (bubblewrap)."""

import pathlib

import pytest

pytestmark = pytest.mark.needs("bubblewrap")


@pytest.mark.submits("contained", "main")
def test_a_command_finds_its_inputs_as_files_and_its_files_are_the_outputs(outcome):
    assert outcome.outputs == [["2", "5.0", "3", "deep"]]
    name = next(name for name, action in outcome.actions.items() if action["name"].endswith("count"))
    log = outcome.logs(name)
    assert "counting owl" in log and '"word": "owl"' in log and "/var/inputs" in log


@pytest.mark.submits("contained", "failing")
def test_a_command_fails_by_its_exit_code_by_its_error_file_and_without_its_outputs_r21_25(outcome):
    complains, forgets, breaks = outcome.outputs[0]
    assert complains == "ContainerError: no more seeds"
    assert forgets.startswith("OutputMissing: ") and "output 'egg', from /var/outputs/egg" in forgets
    assert breaks.startswith("ExitCode7: ") and "cracked" in breaks


@pytest.mark.submits("contained", "tame")
def test_a_command_cannot_write_to_this_computer(outcome):
    assert outcome.outputs == ["done\n"]
    assert not pathlib.Path("/etc/wingbeat-was-here").exists()
