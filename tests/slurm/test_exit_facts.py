"""How a job ended reaches the attempt contract, also from the records of earlier servers."""

import msgspec
import pytest

from wingbeat.machine.protocol import Cause, ExitFacts
from wingbeat.plugins.process.results import exit_of
from wingbeat.resources import ActionId, ErrorInfo
from wingbeat.slurm.jobs import End, JobState, Phase, Record

EXAMPLES = {
    str: "text",
    bool: True,
    int: 7,
    float: 1.5,
    int | None: 7,
    Cause: Cause.PREEMPTED,
    ErrorInfo | None: ErrorInfo("message", "Code"),
}


def contract_exit(end):
    record = Record(token="t", action=ActionId("o", "p", "d", "r", "a0"), attempt=1, claim="c", end=end)
    stored = msgspec.json.decode(msgspec.json.encode(record), type=Record)
    return exit_of(JobState(record=stored, phase=Phase.ENDED).status())


@pytest.mark.parametrize("field", msgspec.structs.fields(ExitFacts), ids=lambda field: field.name)
def test_every_fact_is_stored_and_reaches_the_contract(field):
    value = EXAMPLES[field.type]
    assert value != field.default
    assert getattr(contract_exit(End(ended_at=1.0, **{field.name: value})), field.name) == value


def test_the_flat_record_of_an_earlier_server_is_read_and_written_unchanged():
    stored = {
        "ended_at": 5.0,
        "code": 3,
        "signal": 15,
        "max_rss": 9,
        "cpu_seconds": 1.5,
        "out_of_memory": True,
        "terminated": True,
        "lost_nodes": ["n2"],
        "place": "rank 1",
        "cause": "node lost",
        "detail": "the job lost its node n2",
        "error_code": "JobLost",
        "refused": True,
        "killed": "abort",
    }
    assert msgspec.json.decode(msgspec.json.encode(msgspec.convert(stored, End))) == stored


def test_an_error_without_a_code_is_how_an_earlier_supervisor_names_a_rank():
    end = msgspec.convert({"ended_at": 5.0, "code": 1, "error": {"message": "rank 1 on n2"}}, End)
    assert (contract_exit(end).place, contract_exit(end).error) == ("rank 1 on n2", None)
