"""`round_trip.py ENDPOINT` uploads a directory and downloads it through the server. Both need the client plugin."""

import sys
from pathlib import Path

import flyte
import flyte.remote
from flyte.io import Dir

flyte.init(endpoint=sys.argv[1], insecure=True, project="default", domain="development")
Path("sent/sub").mkdir(parents=True)
Path("sent/sub/x").write_text("nested")
Path("sent/x").write_text("top")
uri = flyte.remote.upload_dir(Path("sent"))
copy = Path(Dir(path=uri).download_sync())
print(uri.partition(":")[0], (copy / "x").read_text(), (copy / "sub/x").read_text())
