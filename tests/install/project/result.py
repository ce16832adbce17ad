"""Waits for a run, and prints its phase and outputs as JSON. Finds the server as `flyte` does."""

import json
import sys

import flyte.remote

flyte.init_from_config()
flyte.remote.Run.get(sys.argv[1]).wait(quiet=True)
run = flyte.remote.Run.get(sys.argv[1])
phase = run.phase.name
print(json.dumps([phase, *(run.outputs() if phase == "SUCCEEDED" else ())]))
