"""`client.py CONFIG RUN` runs the workflow, checks its outputs, and prints the path of the first."""

import asyncio
import sys
from pathlib import Path

import flow
import flyte
import pandas as pd
import trees
from flyte.io import DataFrame, Dir, File

flyte.init_from_config(sys.argv[1], root_dir=Path(__file__).parent)
sent = trees.write_tree("sent", trees.SENT)
inputs = (
    File.from_local_sync("sent/x"),
    Dir.from_local_sync(sent),
    DataFrame.from_local_sync(pd.DataFrame({"n": [1, 2]})),
)
run = flyte.with_runcontext(name=sys.argv[2]).run(flow.main, flyte.__version__, *inputs)
run.wait(quiet=True)
error = run.details().action_details.error_info
assert not error, error

file, folder, box, frame = run.outputs()
for each in ((file, folder), (box.file, box.folder)):
    trees.check_sync(*each)
    asyncio.run(trees.check_async(*each))
assert list(asyncio.run(frame.open(pd.DataFrame).all()).n) == [2, 4]
print(file.path)
