"""What `wingbeat dev` counts as a save, and what it imports ahead of one."""

import os
import threading

import pytest

from wingbeat.cli.dev_loop import files
from wingbeat.cli.dev_loop.files import WatchedFiles, matches_of, version_of
from wingbeat.cli.dev_loop.leading_imports import leading_imports


@pytest.fixture
def main(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    path = tmp_path / "main.py"
    path.write_text("X = 1\n")
    return path


def test_only_other_contents_are_a_change(main):
    watched, before = WatchedFiles(main), main.stat()
    main.write_text("X = 1\n")
    assert watched.changed() == []
    main.write_text("X = 2\n")
    os.utime(main, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert watched.changed() == [main]
    watched.begin_round()
    assert watched.changed() == []
    main.unlink()
    assert watched.changed() == [main]


def test_a_save_between_loading_and_bundling_is_not_lost(main):
    watched = WatchedFiles(main)
    watched.loaded(main, version_of(main))
    main.write_text("X = 2\n")
    watched.bundled({main: version_of(main)}, {})
    assert watched.changed() == [main]


def test_only_imported_python_files_are_code(main, tmp_path):
    main.write_text("def task():\n    from package import (\n        lazy,\n    )\n")
    watched = WatchedFiles(main)
    watched.begin_round()
    (tmp_path / "package").mkdir()
    for name in ("package/lazy.py", "package/lazy.csv", "generated.py"):
        (tmp_path / name).touch()
    assert watched.new_modules() == [tmp_path / "package/lazy.py"]


def test_a_notification_ends_the_wait_when_the_target_of_a_link_is_replaced(main, tmp_path, monkeypatch):
    monkeypatch.setattr(files, "POLL_SECONDS", 3600)
    (tmp_path / "project").mkdir()
    link, draft = tmp_path / "project" / "link.py", tmp_path / "draft"
    link.symlink_to(main)
    draft.write_text("X = 2\n")
    watched = WatchedFiles(link)
    threading.Timer(0.2, draft.replace, [main]).start()
    watched.wait([])
    assert watched.changed() == [link]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('\ufeff"""Doc."""\r\nimport sys, pandas as pd\r\n', ["import sys", "import pandas"]),
        ("from os import environ\nenviron['A'] = '1'\nimport pandas", ["from os import environ"]),
        ("import own_helper\nimport pandas", ["import numpy"]),
        ("import not_installed\nimport pandas", []),
        ("if False:\n    import pandas", []),
        ("import main\nimport pandas", []),
        ("import pandas\n(", []),
    ],
)
def test_nothing_is_imported_ahead_of_a_statement_of_the_users(main, source, expected):
    main.with_name("own_helper.py").write_text("import numpy\nnumpy.seterr(all='raise')\n")
    main.write_text(source)
    assert leading_imports(main) == expected


@pytest.mark.parametrize(
    ("code", "goes_on"),
    [
        ("from pathlib import Path\nHERE = Path(__file__).resolve().parent\ndef work():\n    setup()", True),
        ("import dataclasses\n@dataclasses.dataclass\nclass Row:\n    tags: list = dataclasses.field()", True),
        ("import flyte\nenv = flyte.TaskEnvironment('a')\n@env.task\ndef work(): ...", True),
        ("import os\nTHREADS = os.environ.setdefault('OMP_NUM_THREADS', '1')", False),
        ("import os\nput = os.putenv\nDONE = put('A', '1')", False),
        ("import dotenv\nLOADED = dotenv.load_dotenv()", False),
        ("def setup(): ...\nclass Row:\n    done = list(map(setup, [1]))", False),
        ("def setup(): ...\ndef work(done=setup()): ...", False),
        ("from . import missing\nimport kit.absent", False),
    ],
)
def test_the_imports_of_the_users_modules_are_followed_while_they_only_define_things(main, code, goes_on):
    (kit := main.with_name("kit")).mkdir()
    files = {"__init__": "", "first": code, "second": "from .third import X", "third": "import numpy\nX = 1"}
    for name, text in (files | {"flow": "from kit import first, second\nimport pandas"}).items():
        (kit / f"{name}.py").write_text(text)
    later = [each for each in leading_imports(kit / "flow.py") if each in ("import numpy", "import pandas")]
    assert later == (["import numpy", "import pandas"] if goes_on else [])


def test_judging_many_changes_checks_each_file_a_fixed_number_of_times(main, tmp_path, monkeypatch):
    modules = [tmp_path / f"module_{number}.py" for number in range(200)]
    watched = WatchedFiles(main)
    watched.bundled({path: version_of(path) for path in (main, *modules)}, {})
    for path in modules:
        path.write_text("# formatted\n")
    checked = []
    monkeypatch.setattr(files, "version_of", lambda path, known: checked.append(path) or version_of(path, known))
    assert watched.possible_outputs() == modules
    assert len(checked) <= 3 * len(modules)


def test_a_new_file_in_a_bundled_folder_is_a_change_unless_an_editor_left_it(main, tmp_path):
    watched = WatchedFiles(main)
    watched.bundled({main: version_of(main)}, matches_of([f"{tmp_path}/*"]))
    for name in (".main.py.swp", "main.py~", "#main.py#", "4913", "march.csv"):
        (tmp_path / name).touch()
    watched.changed()
    (tmp_path / "4913").unlink()
    assert watched.changed() == [tmp_path / "march.csv"]
    watched.used([], [], complete=True)
    assert watched.possible_outputs() == [tmp_path / "march.csv"]
    watched.used([], [tmp_path], complete=True)  # A task has listed the folder.
    assert watched.possible_outputs() == []
    watched.begin_round()
    assert watched.changed() == []


def test_a_save_is_seen_although_stat_answers_from_a_cache_as_on_nfs(main, monkeypatch):
    monkeypatch.setattr(files, "CLOCK_SECONDS", -1)
    watched, cached, real = WatchedFiles(main), main.stat(), type(main).stat
    monkeypatch.setattr(type(main), "stat", lambda path, **more: cached if path == main else real(path, **more))
    main.write_text("X = 22\n")
    assert watched.changed() == [main]


@pytest.mark.parametrize(
    ("package", "expected"),
    [('"""Doc."""\n__version__ = "1"', ["import pandas"]), ("import os\nos.environ['A'] = '1'", ["import os"])],
)
def test_nothing_is_imported_ahead_of_the_code_of_the_files_package(main, package, expected):
    main.with_name("__init__.py").write_text(package)
    main.write_text("import pandas\n")
    assert leading_imports(main) == expected
