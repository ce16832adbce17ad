"""When a replica counts as ready, and what is said of one that does not get there."""

from __future__ import annotations

import asyncio
import os

import msgspec
from local_support import HELLO, SERVE, House, phase, revision

from wingbeat.apps.backend import Timeouts
from wingbeat.apps.local import probes, replica
from wingbeat.machine import LocalMachine


async def test_an_app_that_never_listens_fails_with_its_last_lines_and_is_ended(house: House) -> None:
    async with house.open(start_seconds=1.0) as backend:
        await backend.apply(revision(source="import time; print('thinking', flush=True); time.sleep(600)"))
        seen = await house.seen(lambda seen: phase(seen, 1) == "failed")
        assert seen.revisions[0].reason == "ProbeFailed"
        assert "did not respond on port 8080 within 1 s" in seen.revisions[0].message
        assert "thinking" in seen.revisions[0].message
        assert not seen.replicas


async def test_an_app_that_listens_on_another_port_than_it_declares_is_told_so(house: House) -> None:
    source = SERVE.replace('int(os.environ["PORT"])', "18231")
    async with house.open() as backend:
        await backend.apply(revision(source=source))
        seen = await house.seen(lambda seen: "18231" in seen.revisions[0].message)
        assert seen.revisions[0].message == (
            "it listens on port 18231 but declares 8080; make them match: AppEnvironment(port=18231, ...)"
        )


async def test_a_sandboxed_app_keeps_its_host_port_if_it_listens_just_after_a_probe(house: House, monkeypatch) -> None:
    """Its declared port is then open in the sandbox, and the relay has yet to open the one on the host."""
    gate, observe = house.root / "gate", LocalMachine.observe

    async def sandboxed(machine, token):
        return msgspec.structs.replace(await observe(machine, token), sandboxed=True)

    async def listening(machine, token):
        gate.touch()
        return [8080]

    monkeypatch.setattr(replica, "HINT_SECONDS", 0.1)
    monkeypatch.setattr(LocalMachine, "observe", sandboxed)
    monkeypatch.setattr(LocalMachine, "listening", listening)
    source = f"import os, time\nwhile not os.path.exists({str(gate)!r}): time.sleep(0.01)\n{SERVE}"
    async with house.open() as backend:
        await backend.apply(revision(source=source))
        await house.ready()
        assert len(ports := house.plane.ports(HELLO)) == 1 and 8080 not in ports


async def test_with_a_path_an_app_is_ready_when_it_answers_there(house: House) -> None:
    source = SERVE.replace(
        "self.send_response(200)", f"self.send_response(200 if os.path.exists({str(house.root / 'loaded')!r}) else 503)"
    )
    async with house.open() as backend:
        await backend.apply(revision(source=source, readiness_path="/healthz"))
        seen = await house.seen(lambda seen: "503" in seen.revisions[0].message)
        assert seen.revisions[0].message == "/healthz returned status 503"
        assert house.plane.ports(HELLO) == ()
        (house.root / "loaded").touch()
        await house.ready()


async def test_an_app_that_stops_listening_is_replaced(house: House) -> None:
    source = SERVE.replace("http.server.Threading", "server = http.server.Threading").replace(
        ".serve_forever()",
        """
import threading, time
threading.Thread(target=server.serve_forever, daemon=True).start()
import pathlib
while not pathlib.Path(os.environ["DEAF"]).exists(): time.sleep(0.01)
pathlib.Path(os.environ["DEAF"]).unlink()
server.server_close()
time.sleep(600)""",
    )
    async with house.open(look_seconds=0.1) as backend:
        await backend.apply(revision(source=source, env={"DEAF": str(house.root / "deaf")}))
        first = (await house.ready()).replicas[0].name
        (house.root / "deaf").touch()
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].name != first)
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].state == "active")


async def test_an_app_that_listens_but_does_not_answer_at_its_path_is_replaced(house: House) -> None:
    flag = house.root / "sick"
    source = SERVE.replace(
        "self.send_response(200)", f"self.send_response(500 if os.path.exists({str(flag)!r}) else 200)"
    )
    async with house.open(look_seconds=0.1) as backend:
        await backend.apply(revision(source=source, liveness_path="/alive"))
        first = (await house.ready()).replicas[0].name
        flag.touch()
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].name != first)
        flag.unlink()
        await house.seen(lambda seen: seen.replicas and seen.replicas[0].state == "active")


async def test_an_app_that_ignores_the_request_to_end_is_killed_with_all_that_forked_away(house: House) -> None:
    source = f"import os, signal, subprocess\nsignal.signal(signal.SIGTERM, signal.SIG_IGN)\n{SERVE}"
    source = source.replace(
        "http.server.Threading", "subprocess.Popen(['setsid', 'sleep', '600'])\nhttp.server.Threading"
    )
    async with house.open(grace=0.3) as backend:
        await backend.apply(revision(source=source, timeouts=Timeouts(request=0.3)))
        await house.ready()
        await backend.stop(HELLO)
        await house.seen(lambda seen: not seen.replicas)  # the fixture sees to it that nothing is left


async def test_a_port_that_another_user_has_taken_is_not_ready(monkeypatch):
    async def greet(reader, writer):
        await reader.read(1)
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(greet, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]

        async def problems():
            responded = await probes.responds("127.0.0.1", port, None, h2c=False, replaces=False, seconds=30)
            return {responded, await probes.answers(port, "")}

        assert await problems() == {""}
        uid = os.geteuid()
        monkeypatch.setattr(os, "geteuid", lambda: uid + 1)
        assert await problems() == {f"a process of uid {uid} has taken its port {port}"}
