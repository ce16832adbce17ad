"""Replay inside a task's process: it records the task's calls, and gives a relaunch what the first launch saw.

See docs/decisions/0031-replay.md.

`plugins/attempt/replay.py` turns it on.

- `hooks.py`, `waits.py`, `runs.py`, `paths.py` and `threads.py` patch the SDK.
- `steps.py` and `step_stream.py` send children and traces to a server on the same machine.
- `aborts.py` makes the cancellation of a child reach the server.
- `supervision.py` and `past.py` handle the start and end of a task.
- `launch.py` has the steps of a call: name it, journal it, and wait for its turn.
- `journal.py` has the stored entries, and `history.py` what they say.
- `matching.py` and `comparison.py` find the earlier call that a call repeats.
- `sequencer.py`, `timers.py` and `branches.py` keep the order of results and timers, and the identity of asyncio tasks.
- `traces.py`, `generators.py`, `bodies.py` and `pickles.py` keep the outcomes of traces, and `local_files.py` and
  `mutations.py` what else a trace has changed. `runtime/fills.py` tells which changes a replay can do without,
  and `legacy_fills.py` applies that to the journals of release 0.5.
- `reuse.py` takes over traces in a recovery, with `control/recovery/trace_reuse.py`, and `order.py` tells the server
  what each call has waited for.
- `monitor.py` stops a replay that differs, and `differences.py` fails the task or reports it.
- `suspension.py` and `idleness.py` end a process that only waits.
- `debugger.py` relays `pdb` to a terminal, and keeps debugged results from being reused.
"""
