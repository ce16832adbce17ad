"""The same work without Wingbeat: `peers.py NAME COUNT` prints its seconds. Each runs in a new folder."""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

IMPORT = "import flyte._bin.runtime, flyte._internal.runtime.entrypoints, flyte._internal.controllers.remote"
"""What the SDK loads to run a task."""
OPTIONS = ("--partition=main", "--cpus-per-task=1", "--mem=400M", "--time=10")


def sbatch(code: str, *options: str) -> str:
    command = ["sbatch", "--parsable", *OPTIONS, *options, f"--wrap={os.environ['SDK_PYTHON']} -c '{IMPORT}; {code}'"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


def wait_for(count: int) -> None:
    while len([*Path().glob("done-*")]) < count:
        time.sleep(0.05)


def array(count: int) -> None:
    sbatch('import os, time; time.sleep(1); open("done-" + os.environ["SLURM_JOB_ID"], "w")', f"--array=1-{count}")
    wait_for(count)


def dependent(count: int) -> None:
    after: list[str] = []
    for number in range(count):
        after = ["--dependency=afterok:" + sbatch(f'open("done-{number}", "w")', *after)]
    wait_for(count)


def snakemake(rules: str, *targets: str) -> None:
    Path("Snakefile").write_text(rules)
    resources = ("slurm_partition=main", "slurm_account=lab", "mem_mb=400", "runtime=10")
    command = [Path(sys.executable).with_name("snakemake"), *targets, "--executor=slurm", "--jobs=1000"]
    polling = ("--slurm-init-seconds-before-status-checks=1", "--seconds-between-status-checks=1")
    subprocess.run([*command, *polling, "--default-resources", *resources], check=True, stdout=sys.stderr)


def snakemake_fan_out(count: int) -> None:
    rules = 'rule one:\n  output: "done-{n}"\n  shell: "sleep 1; touch {output}"\n'
    snakemake(rules, *(f"done-{number}" for number in range(count)))


def snakemake_chain(count: int) -> None:
    rule = 'rule r{0}:\n  input: "done-{1}"\n  output: "done-{0}"\n  shell: "touch {{output}}"\n'
    Path("done-0").touch()
    snakemake("".join(rule.format(number + 1, number) for number in range(count)), f"done-{count}")


def submitit_array(count: int) -> None:
    import submitit

    executor = submitit.AutoExecutor(folder="logs")
    executor.update_parameters(slurm_partition="main", slurm_mem="400M", timeout_min=10, slurm_array_parallelism=count)
    for job in executor.map_array(time.sleep, [1] * count):
        job.result()


def dask_jobqueue(count: int) -> float:
    from dask_jobqueue import SLURMCluster
    from distributed import Client

    with SLURMCluster(cores=4, processes=1, memory="1GB", queue="main", walltime="10") as cluster:
        cluster.scale(jobs=2)
        client = Client(cluster)
        client.wait_for_workers(2)
        begin = time.monotonic()
        client.gather(client.map(abs, range(count)))
        return time.monotonic() - begin


def parsl_pilots(count: int) -> float:
    import parsl
    from parsl.executors import HighThroughputExecutor
    from parsl.providers import SlurmProvider

    provider = SlurmProvider("main", init_blocks=2, max_blocks=2, exclusive=False, walltime="00:10:00")
    executor = HighThroughputExecutor(address="10.77.0.2", max_workers_per_node=4, provider=provider, encrypted=False)

    @parsl.python_app
    def empty(number: int) -> int:
        return number

    with parsl.load(parsl.Config(executors=[executor])):
        while len(executor.connected_managers()) < 2:
            time.sleep(0.5)
        empty(0).result()
        begin = time.monotonic()
        for future in [empty(number) for number in range(count)]:
            future.result()
        return time.monotonic() - begin


if __name__ == "__main__":
    os.environ["PATH"] = f"{Path(sys.executable).parent}:/usr/bin"
    os.chdir(tempfile.mkdtemp(dir="."))
    begin = time.monotonic()
    seconds = globals()[sys.argv[1]](int(sys.argv[2]))
    print(seconds or time.monotonic() - begin)
