"""An observed task behaves as any other."""

import concurrent.futures

import psutil
import pytest
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(600)

WAITS = """
    import time

    @env.task
    async def slow() -> str:
        with open(OUTSIDE / "pids", "a") as file:
            print(os.getpid(), file=file)
        while not (OUTSIDE / "go").exists():
            time.sleep(0.05)
        return (OUTSIDE / "go").read_text()

    @env.task
    async def main() -> str:
        return await slow()
"""


def test_signals_interrupt_no_call_and_workers_are_followed(project):
    (project.outside / "rate").write_text("2")
    project.write("""
        import multiprocessing, signal

        def read(_):
            return int((OUTSIDE / "rate").read_text())

        @env.task
        async def busy() -> int:
            program = '''if True:
                import os, signal
                signal.signal(signal.SIGALRM, lambda *_: None)
                signal.setitimer(signal.ITIMER_REAL, 0.001, 0.001)
                print(sum(not os.path.exists(".") for _ in range(10_000)))
                signal.setitimer(signal.ITIMER_REAL, 0)'''
            interrupted = int(subprocess.check_output(["python", "-c", program]))
            sleeper = subprocess.Popen(["sleep", "0.1"])
            sleeper.send_signal(signal.SIGSTOP)
            assert os.WIFSTOPPED(os.waitpid(sleeper.pid, os.WUNTRACED)[1])
            sleeper.send_signal(signal.SIGCONT)
            assert sleeper.wait() == 0
            with multiprocessing.get_context("fork").Pool(2) as pool:
                return 1000 * interrupted + sum(pool.map(read, range(3)))

        @env.task
        async def main() -> int:
            return await busy()
    """)
    project.expect("busy", {"o0": 6})
    project.expect("", {"o0": 6})
    (project.outside / "rate").write_text("3")
    project.expect("busy", {"o0": 9})


def test_a_task_that_uses_too_many_paths_gets_the_plain_rule(project):
    project.write("""
        @env.task
        async def many() -> int:
            return sum((OUTSIDE / str(number)).exists() for number in range(10_001))

        @env.task
        async def main() -> int:
            return await many()
    """)
    project.expect("many", {"o0": 0})
    (many,) = (each["id"] for each in project.server.actions(project.last) if each["id"] != "a0")
    assert "not observed: it used more than 10,000 paths" in project.why(many)


def started(project, count):
    def pids():
        found = (project.outside / "pids").read_text().split() if (project.outside / "pids").exists() else []
        return len(found) >= count and found

    return psutil.Process(int(until(pids, 200, project.server.log_tail)[-1]))


def observer_of(task):
    with open(f"/proc/{task.pid}/status") as status:
        return psutil.Process(next(int(line.split()[1]) for line in status if line.startswith("TracerPid:")))


def test_a_task_and_its_record_survive_a_kill_of_the_server(project):
    project.write(WAITS)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        running = threads.submit(project.expect, "slow", {"o0": "done"})
        started(project, 1)
        server = psutil.Process(project.server.pid)
        server.kill()
        until(lambda: not server.is_running() or server.status() == psutil.STATUS_ZOMBIE, 30, "it is still there")
        project.server.close()
        project.server.up()
        (project.outside / "go").write_text("done")
        running.result()
    assert len((project.outside / "pids").read_text().split()) == 1
    (slow,) = (each["id"] for each in project.server.actions(project.last) if each["id"] != "a0")
    assert f"changed: {project.outside}/pids" in project.why(slow)


def test_a_lost_observer_is_a_system_failure(project):
    project.write(WAITS)
    with concurrent.futures.ThreadPoolExecutor() as threads:
        running = threads.submit(project.expect, "slow", {"o0": "done"})
        observer_of(started(project, 1)).kill()
        started(project, 2)
        (project.outside / "go").write_text("done")
        running.result()
    (slow,) = (each["id"] for each in project.server.actions(project.last) if each["id"] != "a0")
    story = project.why(slow)
    assert "system failure" in story and "not observed: an earlier launch has no record" in story
