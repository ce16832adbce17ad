"""`uploader.py CONFIG FILE` uploads the file with the SDK, and prints the seconds and the CPU seconds that it took."""

import sys
import time
from pathlib import Path

import flyte
import flyte.remote

flyte.init_from_config(sys.argv[1])
flyte.remote.upload_file(Path(__file__))  # The connections and imports of a first upload do not depend on its size.
begin, cpu = time.monotonic(), time.process_time()
flyte.remote.upload_file(Path(sys.argv[2]))
print(time.monotonic() - begin, time.process_time() - cpu)
