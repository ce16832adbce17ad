"""`flyte run --recover-from`, which SDK 2.5.17 to 2.6.2 have, recovers a run with the code in the current folder."""

import pytest
from tests.sdk_versions.test_versions import PROGRAMS, Client, server  # noqa: F401
from tests.support.waiting import find

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
SOURCE = (PROGRAMS / "edited.py").read_text()
EDITS = {
    "report-only": ("", "", 12),
    "leaf-adds": ("return scale(i)", "return scale(i) + 100", 312),
    "leaf-subtracts": ("return scale(i)", "return scale(i) - 1", 9),
    "constant": ("RATE = 2", "RATE = 3", 18),
    "helper": ("i * RATE", "i**RATE", 14),
    "stage": ("return sum(", "return 1000 + sum(", 1012),
}


def run(client, name, source, *arguments, mode=0o644):
    (folder := client.folder / name).mkdir()
    (folder / "edited.py").write_text(source)
    (folder / "edited.py").chmod(mode)
    client.run(client.bin / "flyte", "--config", client.config, "run", "--name", name, *arguments, cwd=folder)
    return client.server.finish(name, 400)


@pytest.fixture(scope="module")
def client(server, tmp_path_factory):  # noqa: F811
    client = Client(server, tmp_path_factory.mktemp("client"), "flyte==2.6.2")
    assert "a bug in the last step" in str(run(client, "first", SOURCE, "edited.py", "main")["root"]["error"])
    return client


@pytest.mark.parametrize("name", EDITS)
def test_a_recovery_with_edited_code_has_the_result_of_a_fresh_run(client, name):
    old, new, expected = EDITS[name]
    source = SOURCE.replace("if broken:", "if False:").replace(old, new)
    done = run(client, name, source, "--recover-from", "first", "edited.py", "main")
    assert done.get("outputs") == [expected], done["root"]
    reused = {a["name"] for a in done["actions"].values() if a["phase"] == "RECOVERED"}
    assert ("edited.stage" in reused) == (name == "report-only")
    assert ("changed" in client.server.wingbeat("why", name).out) or name == "report-only"


def test_unchanged_code_in_a_new_archive_reuses_the_results(client):
    def uploads():
        return sum("uploads" in path.parts for path in find(client.server.data, "*.tar.gz"))

    before = uploads()
    client.run(client.bin / "flyte", "--config", client.config, "delete", "local-cache")
    done = run(client, "same", SOURCE, "--recover-from", "first", "edited.py", "main", mode=0o664)
    assert (done["phase"], uploads()) == ("FAILED", before + 1)
    assert {a["name"] for a in done["actions"].values() if a["phase"] == "RECOVERED"} == {"edited.stage", "unit"}
