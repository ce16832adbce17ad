"""What the output of Slurm's commands means."""

import pytest

from wingbeat.slurm import errors
from wingbeat.slurm.commands import Commands, Limits, Row, parse_rows
from wingbeat.slurm.reasons import lacks_capacity, never_starts

POLICY = "Job violates accounting/QOS policy (job submit limit, user's size and/or time limits)"
MESSAGES = {
    errors.Unreachable: (
        "Socket timed out on send/recv operation",
        "Unable to contact slurm controller (connect failure)",
        "Zero Bytes were transmitted or received",
        "Unexpected message received",
        "Message receive failure",
        "Failed to send entire message",
        "Protocol authentication error",
        "Invalid authentication credential",
        "Connection rejected by handler",
        "Connection forced closed by quiesce timeout",
        "Process is shutting down and closing all communications",
        "Controller is in standby mode, try a different controller",
        "I/O error writing script/environment to file",
    ),
    errors.AtLimit: (
        "Resource temporarily unavailable",
        "Unable to create job record, try again",
        "MaxJobCount limit reached",
    ),
    errors.AgainstPolicy: (POLICY,),
    errors.Closed: (
        "Required partition not available (inactive or drain)",
        "Partition in DOWN state",
        "System submissions disabled",
        "Rate limit exceeded, please retry later",
        "Rate limit exceeded, please retry momentarily",
        "Unable to connect to database",
        "Incompatible versions of client and server code",
    ),
    errors.Unavailable: (
        "Requested partition configuration not available now",
        "Required node not available (down, drained or reserved)",
        "Requested nodes are busy",
        "Requested reservation not usable now",
        "Job can not start due to maintenance reservation.",
        "Licenses currently unavailable",
        "Requested operation is presently disabled",
        "Max powered up nodes reached",
        "Slurm internal error, contact system administrator",
    ),
    errors.ArrayTooLarge: ("Invalid job array specification",),
    errors.Invalid: (
        "Invalid partition name specified",
        "Invalid account or account/partition combination specified",
        "Invalid generic resource (gres) specification",
        "Requested time limit is invalid (missing or exceeds some limit)",
        "Requested reservation is invalid",
        "Access/permission denied",
        "User's group not permitted to use this partition",
    ),
    errors.Refused: (
        "Requested node configuration is not available",
        "Memory required by task is not available",
        "More processors requested than permitted",
        "Job dependency problem",
        "Unspecified error",
    ),
}
BANNER = "Maintenance: scratch is temporarily unavailable. If your connection timed out, try again\n"


def answering(output, code=0, errors=""):
    async def run(*command, **options):
        return code, output, errors

    commands = Commands()
    commands._run = run
    return commands


@pytest.mark.parametrize(("kind", "text"), [(kind, text) for kind, texts in MESSAGES.items() for text in texts])
def test_the_last_line_decides_what_a_failure_means(kind, text):
    error = errors.classify(f"{BANNER}sbatch: error: Batch job submission failed: {text}\n")
    assert type(error) is kind and str(error).endswith(text)


@pytest.mark.parametrize(
    ("output", "kind"),
    [
        (f"sbatch: error: AssocMaxSubmitJobLimit\nsbatch: error: {POLICY}", errors.AtUserLimit),
        (f"sbatch: error: AssocGrpSubmitJobsLimit\nsbatch: error: {POLICY}", errors.AtLimit),
        (f"sbatch: error: QOSMaxWallDurationPerJobLimit\nsbatch: error: {POLICY}", errors.Refused),
        ("sbatch: unrecognized option '--acount'\nTry \"sbatch --help\" for more information", errors.Invalid),
        ("The cluster is closed.\nTry again on Monday.", errors.Unavailable),
    ],
)
def test_failures_of_several_lines(output, kind):
    assert type(errors.classify(output)) is kind


@pytest.mark.parametrize(
    "output",
    ["34\n", "7\n34;east\r\n", "Welcome\nSubmitted batch job 34\n", "Submitted batch job 34 on cluster east\n7\n"],
)
async def test_the_job_id_among_a_wrappers_output(output):
    assert await answering(output).submit((), "") == "34"


async def test_a_cancellation_at_a_rate_limit_is_repeated():
    await answering("", 1, "scancel: error: Kill job error on job id 7: Invalid job id specified").cancel(["7"])
    with pytest.raises(errors.Unreachable):
        await answering("", 1, "scancel: error: Rate limit exceeded, please retry later").cancel(["7"])


@pytest.mark.usefixtures("starts_processes")
async def test_a_command_that_times_out_is_reported_with_what_it_had_printed(tmp_path, monkeypatch):
    message = "Slurm job queue full, sleeping and retrying"
    (sbatch := tmp_path / "sbatch").write_text(f"#!/bin/sh\necho 'sbatch: error: {message}' >&2\nexec sleep 600\n")
    sbatch.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    with pytest.raises(errors.Unreachable, match=f"sbatch timed out after 2 s: {message}"):
        await Commands(timeout=2).submit((), "")


@pytest.mark.parametrize(
    ("reason", "verdict"),
    [
        ("Resources", True),
        ("No suitable topology unit found", True),
        ("Insufficient resources in topology unit", True),
        ("BeginTime", False),
    ],
)
def test_the_reasons_of_a_full_cluster(reason, verdict):
    assert lacks_capacity(Row(id="7", name="x", index=0, state="PENDING", reason=reason)) is verdict


def test_rows_of_squeue_among_a_banner():
    lines = (
        "a|b|c|d|e|f|g|h|i|j|k|",
        "7|N/A|RUNNING|2026-01-01T00:00:00|n1|a|UNLIMITED|1|INVALID|None|x|",
        "8|3|PENDING|N/A||a,b|1:30:00|2-4|1:30:00|Nodes are DOWN, or|so|y|",
    )
    waiting = {"reason": "Nodes are DOWN, or|so", "partition": "a,b", "minutes": 90, "node_count": 2}
    assert list(parse_rows("\n".join(lines))) == [
        Row(id="7", name="x", index=0, state="RUNNING", nodes="n1", preempted=True, partition="a"),
        Row(id="8_3", name="y", index=3, state="PENDING", seconds_left=5400, **waiting),
    ]


@pytest.mark.parametrize(
    ("reason", "partition", "minutes", "nodes", "verdict"),
    [
        ("Resources", "short", 30, 1, False),
        ("PartitionTimeLimit", "short", 30, 1, True),
        ("PartitionTimeLimit", "long,short", 30, 1, False),
        ("PartitionTimeLimit", "short,long", 90, 1, True),
        ("PartitionTimeLimit", "short,endless", 90, 1, False),
        ("PartitionTimeLimit", "short,long", 30, 3, True),
        ("PartitionConfig", "long,short", 5, 1, False),
        ("QOSMaxCpuPerJobLimit", "long,short", 5, 1, False),
        ("QOSMaxCpuPerJobLimit", "long", 5, 1, True),
        ("DependencyNeverSatisfied", "long,short", 5, 1, True),
        ("PartitionNodeLimit", "long", 5, 2, False),
        ("PartitionNodeLimit", "long", 5, 3, True),
        ("PartitionNodeLimit", "endless", 5, 9, True),
        ("PartitionConfig", "drained", 5, 1, False),
        ("BadConstraints", "emptied", 5, 1, False),
    ],
)
async def test_a_job_never_starts_only_if_no_partition_can_run_it(reason, partition, minutes, nodes, verdict):
    sinfo = (
        *("Welcome", "short|up|10:00|1-infinite|4", "long|up|1:00:00|1-2|4", "drained|drain|10:00|1|4"),
        *("endless|up|infinite|1-infinite|5", "endless|up|infinite|1-infinite|3", "emptied|up|10:00|1-infinite|0"),
    )
    limits = await answering("\n".join(sinfo)).limits()
    assert limits["endless"] == Limits(open=True, min_nodes=1, max_nodes=8)
    job = {"reason": reason, "partition": partition, "minutes": minutes, "node_count": nodes}
    assert never_starts(Row(id="1", name="x", index=0, state="PENDING", **job), limits) is verdict
