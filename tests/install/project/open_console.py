"""Fails unless the installed server has the console's script and the licences of what is in it."""

import re
import sys
from importlib.resources import files

import httpx

with httpx.Client(base_url=sys.argv[1], trust_env=False) as http:
    http.get(re.search(r'src="(.+?\.js)"', http.get("/").text)[1]).raise_for_status()
assert "react-dom" in (files("wingbeat") / "server/pages/bundle/THIRD-PARTY-LICENSES.md").read_text()
