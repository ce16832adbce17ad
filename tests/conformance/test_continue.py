"""A run with the label `wingbeat.dev/recover-from` runs edited code, and reuses what the edits cannot have affected."""

import collections
import random
import uuid

import pytest
from tests.conformance.test_replay import HIT
from tests.edits import running
from tests.edits.programs import Program
from tests.support.waiting import find


class Project:
    def __init__(self, server, folder):
        self.server, self.folder = server, folder
        self.use("continued.py")

    def use(self, file):
        self.file, self.source = file, (self.server.programs / file).read_text()

    def edit(self, old, new):
        assert old in self.source
        self.source = self.source.replace(old, new)

    def submit(self, *arguments, recover=None, **labels):
        name = f"r{uuid.uuid4().hex[:12]}"
        labels = labels | ({"recover-from": recover["run"]} if recover else {})
        options = [word for key, value in labels.items() for word in ("--label", f"wingbeat.dev/{key}={value}")]
        self.server.flyte("run", "--name", name, *options, *arguments, cwd=self.folder)
        return name

    def run(self, *arguments, **labels):
        (self.folder / self.file).write_text(self.source)
        return self.server.finish(self.submit(self.file, *arguments, **labels))

    def why(self, done):
        return self.server.wingbeat("why", done["run"]).out


@pytest.fixture
def project(server, tmp_path):
    return Project(server, tmp_path)


def ran(done):
    actions = (each for name, each in done["actions"].items() if name != "a0" and each["phase"] != "RECOVERED")
    return dict(collections.Counter(each["name"].rpartition(".")[2] for each in actions))


def test_after_a_fix_of_the_last_step_only_it_runs_although_frames_files_and_folders_are_stored_again(project):
    project.use("continued_frames.py")
    (project.folder / "rows").mkdir()
    (project.folder / "rows" / "rows.txt").write_text("10 -1 20")
    first = project.run("main", "--rows", "rows")
    assert first["phase"] == "FAILED"
    project.edit("frame.y", "frame.x")
    fixed = project.run("main", "--rows", "rows", recover=first)
    assert (fixed["outputs"], ran(fixed)) == ([30], {"report": 1})
    project.edit("    return await report(", "    print()\n    return await report(")
    assert ran(project.run("main", "--rows", "rows", recover=fixed)) == {}, "a stored frame is no outside file"


def test_the_unaffected_children_of_an_edited_parent_are_reused_each_once(project):
    first = project.run("main")
    project.edit("return sum(await", "return 100 + sum(await")  # This renames `stage`, and all of its children.
    project.edit("RATE = 2", "RATE = 3")
    edited = project.run("main", recover=first)
    assert (edited["outputs"], ran(edited)) == ([100 + 9 + 1000, first["outputs"][1]], {"stage": 1, "leaf": 2})
    told = project.why(edited)
    assert f"Reused from {first['run']}: ask, draw (2 calls)" in told
    assert "Ran leaf (2 calls): `RATE` changed" in told and "Ran stage: `RATE` and `stage` changed" in told


def test_the_cache_misses_after_an_edit_of_a_helper_and_says_why(project):
    call = ("bill", "--x", "2", "--salt", uuid.uuid4().hex)
    assert project.run(*call)["outputs"] == [10]
    project.edit("RATE = 2", "RATE = 3  # `bill` does not use it.")
    assert project.run(*call)["root"]["cache"] == HIT
    project.edit("x * 5", "x * 50")
    missed = project.run(*call)
    assert missed["outputs"] == [100]
    assert "Cache miss: The cached outputs cannot be used: `price` changed" in project.why(missed)


def test_the_cache_misses_after_a_file_was_overwritten_unless_it_has_a_hash(project, tmp_path_factory):
    project.use("fixed_paths.py")
    (table := tmp_path_factory.mktemp("data") / "table.csv").write_text("old")
    call, hashed = ("read", "--path", str(table)), ("read", "--path", str(table), "--version", "1")
    project.run(*call), project.run(*hashed)
    assert HIT in [each["cache"] for each in project.run(*call)["actions"].values()]
    table.write_text("new")
    missed = project.run(*call)
    assert missed["outputs"] == ["new"]
    (child,) = missed["actions"].keys() - {"a0"}
    assert f"its input {table} " in project.server.wingbeat("why", f"{missed['run']}/{child}").out
    assert project.run(*hashed)["outputs"] == ["old"]


def test_a_recovery_runs_the_reader_of_a_changed_folder_outside_the_storage(project, tmp_path_factory):
    project.use("fixed_paths.py")
    ((folder := tmp_path_factory.mktemp("data")) / "a").write_text("")
    call = ("listing", "--path", str(folder))
    first = project.run(*call)
    assert ran(project.run(*call, recover=first)) == {}
    (folder / "b").write_text("")
    again = project.run(*call, recover=first)
    assert again["outputs"] == [["a", "b"]]
    assert f"Ran names: its input {folder} " in project.why(again)


def test_a_rerun_is_refused_an_uploaded_folder_that_has_lost_a_file(project):
    project.use("fixed_paths.py")
    (project.folder / "parts").mkdir()
    for name in ("kept.txt", lost := f"{uuid.uuid4().hex}.txt"):
        (project.folder / "parts" / name).write_text("rows")
    first = project.run("names", "--folder", "parts")
    (stored,) = find(project.server.data, lost)
    stored.unlink()
    refused = project.server.flyte("rerun", first["run"], check=False, COLUMNS="1000")
    assert f"{lost}ismissing" in refused.flat.replace(" ", ""), refused.text  # The SDK wraps the long path.


def test_a_recovery_reuses_cache_hits_until_their_code_is_edited(project):
    call = ("month", "--salt", uuid.uuid4().hex)
    project.run(*call)
    hits = project.run(*call)
    assert ran(project.run(*call, recover=hits)) == {}
    project.edit("x * 5", "x * 50")
    again = project.run(*call, recover=hits)
    assert (again["outputs"], ran(again)) == ([150], {"invoice": 1, "bill": 2})


def check_generated(project, seed, count):
    """A chain of recoveries, each after an edit that changes the result."""
    rng, program, done, reused = random.Random(seed), Program(seed), None, 0
    (scratch := project.folder / f"scratch-{seed}").mkdir()
    project.folder = project.folder / f"code-{seed}"
    for _ in range(count + 1):
        for path, content in program.files.items():
            (project.folder / path).parent.mkdir(parents=True, exist_ok=True)
            (project.folder / path).write_bytes(content)
        name = project.submit("--copy-style", "all", "pipe.py", "main", "--x", "3", recover=done)
        done, (expected, _) = project.server.finish(name), running.run(program, scratch)
        assert done.get("outputs") == [expected], (seed, program.changed, done["root"])
        reused += sum(each["phase"] == "RECOVERED" for each in done["actions"].values())
        while running.run(edited := program.edited_at_random(rng), scratch)[0] == expected:
            pass
        program = edited
    return reused


def test_generated_programs_recover_to_the_result_of_a_fresh_run(project):
    assert check_generated(project, 1, count=2) > 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2, 14))
def test_more_generated_programs_recover_to_the_result_of_a_fresh_run(project, seed):
    check_generated(project, seed, count=5)
