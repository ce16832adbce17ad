"""A new data folder, such as a restored one, beside the jobs of an earlier server. Without a cluster."""

import pytest

from wingbeat.slurm.checks import WrongSetting, refuse_earlier_jobs
from wingbeat.slurm.commands import Commands, Row
from wingbeat.slurm.errors import Unreachable
from wingbeat.slurm.files import JobFiles


def listed(monkeypatch, *jobs):
    async def rows(self):
        return [Row(id=id, name=name, index=0, state=state) for id, name, state in jobs]

    monkeypatch.setattr(Commands, "jobs", rows)


async def test_unfinished_jobs_of_an_earlier_server_of_the_folder_are_named_for_scancel(tmp_path, monkeypatch):
    earlier, own = JobFiles(tmp_path, "aaaaaa"), JobFiles(tmp_path, "bbbbbb")
    harmless = [
        ("1", earlier.new_name("train"), "CANCELLED"),
        ("2", own.new_name("train"), "RUNNING"),
        ("3", "train-wbcccccc01234567", "RUNNING"),
        ("4", "bash", "RUNNING"),
    ]
    listed(monkeypatch, *harmless)
    await refuse_earlier_jobs(own)
    listed(monkeypatch, *harmless, ("5", earlier.new_name("a"), "RUNNING"), ("6", earlier.new_name("b"), "PENDING"))
    with pytest.raises(WrongSetting, match=r"scancel 5 6$"):
        await refuse_earlier_jobs(own)


async def test_slurm_must_answer_only_if_the_folder_had_another_server(tmp_path, monkeypatch):
    async def down(self):
        raise Unreachable("no controller")

    monkeypatch.setattr(Commands, "jobs", down)
    await refuse_earlier_jobs(own := JobFiles(tmp_path, "bbbbbb"))
    JobFiles(tmp_path, "aaaaaa")
    with pytest.raises(WrongSetting, match="no controller"):
        await refuse_earlier_jobs(own)
