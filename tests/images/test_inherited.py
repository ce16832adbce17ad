"""The server's variables that builds inherit."""

from wingbeat.images.inherited import for_commands, for_tools
from wingbeat.machine.launch.variables import CACHE_FOLDERS, PASSED


def test_uv_and_commands_inherit_what_tasks_do():
    server = dict.fromkeys(
        [*PASSED, "HF_HUB_ETAG_TIMEOUT", "UV_INDEX_URL", "UV_CACHE_DIR", "AWS_SECRET_ACCESS_KEY"], "x"
    )
    tools = for_tools(server, ["HF_HUB_ETAG_TIMEOUT"])
    assert server.keys() - tools.keys() == {"AWS_SECRET_ACCESS_KEY"}
    assert for_commands(tools, ["HF_HUB_ETAG_TIMEOUT"]).keys() == tools.keys() - CACHE_FOLDERS.keys()
