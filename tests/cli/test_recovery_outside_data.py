"""A recovery does not roll back outside data. It runs a call again where that helps, and otherwise warns."""

from pathlib import Path

import pytest
from tests.cli.test_recovery_plan import names, project, run  # noqa: F401

TASKS = (Path(__file__).with_name("programs") / "tables.py").read_text()


@pytest.fixture
def main(run, tmp_path):  # noqa: F811
    """Runs a `main` with this body, as a recovery of the previous one."""
    runs = []

    def main(body, options="", inputs=""):
        source = f"{TASKS}\n@env.task\nasync def main(path: str = '') -> int:\n    {body}\n"
        recover = f"--recover {runs[-1]}" if runs else ""
        done = run(f"--env TABLE={tmp_path}/table {recover} {options}", f"main {inputs}", source)
        if "--dry-run" not in options:
            runs.append(done["run"])
        return done

    return main


def test_a_change_in_place_and_a_removed_call_name_the_rerun_that_repairs_them(main):
    main(body := "await load(); await double(); return await total()")
    assert main(body, "--dry-run --rerun total")["warnings"] == []
    (warning,) = main(body, "--dry-run --rerun double")["warnings"]
    assert "`double` may have changed" in warning and "--rerun load" in warning
    planned, warning = sorted(main(body := "await load(); return await total()")["warnings"])
    assert "`double` may have changed" in planned
    assert "`total` no longer follows `double`" in warning and "--rerun load" in warning
    done = main(body, "--rerun load")
    assert (done["outputs"], done["warnings"]) == ({"o0": 100}, [])


def test_a_call_that_now_waits_for_another_runs_again(main):
    main("return (await asyncio.gather(total(), load()))[0]")
    done = main("await load(); return await total()")
    assert (done["outputs"], names(done["recovery"]["ran"])) == ({"o0": 100}, ["total"])


def test_an_edited_parent_keeps_its_branches_and_gets_a_warning_only_if_it_writes(main):
    main(body := "await branches(); return await total()")
    done = main(f"{body} + 1")
    assert (done["recovery"]["ran"], done["warnings"], done["plan"]["warnings"]) == ([], [], [])
    (warning,) = main(f"table().write_text('5'); {body}", "--dry-run")["warnings"]
    assert "`main` can reach `write_text`" in warning and "`total`" in warning


def test_an_edited_file_that_an_input_names_is_a_warning(main, tmp_path_factory):
    (file := tmp_path_factory.mktemp("settings") / "rows.txt").write_text("1")
    main(body := "return await total(path)", inputs=f"--path {file}")
    file.write_text("2")
    (warning,) = main(body, "--dry-run", f"--path {file}")["warnings"]
    assert "rows.txt changed since run" in warning


def test_traces_and_tasks_that_return_files_can_change_data_in_place(main):
    main(body := "await load(); await greet(); await export(); await triple(); await archive(); return 1")
    warning = main(body, "--dry-run --rerun greet")["warnings"][0]
    assert warning.startswith("`triple`, `archive` may have changed") and "--rerun load" in warning


def test_the_ending_names_a_planned_call_that_was_not_made(main):
    main("await load(); await double(); return int(table().read_text())")
    (difference,) = main("await load(); return int(table().read_text())")["recovery"]["differences"]
    assert difference.startswith("left out 1 call of `double`")


def test_a_call_follows_the_task_group_before_it(main):
    main("return (await asyncio.gather(total(), load()))[0]")
    done = main("async with asyncio.TaskGroup() as group: group.create_task(load())\n    return await total()")
    assert (done["outputs"], names(done["recovery"]["ran"])) == ({"o0": 100}, ["total"])


def test_the_plan_names_a_grown_folder_the_use_of_the_runs_name_and_outside_sources(main):
    main(body := "await put(await folder()); return await total('/srv/missing.txt')")
    plan = main(body, "--dry-run")
    assert "`folder` used the name, version or start time of the earlier run" in plan["warnings"][0]
    assert "late.txt was later added to its folder" in plan["warnings"][1]
    assert plan["notes"][0].startswith("`total` may use outside data, through /srv/missing.txt")


def test_the_advice_for_a_nested_writer_gives_the_result_of_a_fresh_run(main):
    fresh = main(body := "await prepare(); await double(); return await total()")
    (warning,) = main(body, "--dry-run --rerun double")["warnings"]
    assert main(body, f"--rerun double {warning.partition('If so, add ')[2]}")["outputs"] == fresh["outputs"]


def test_the_advice_for_a_writer_that_also_returns_a_file_gives_the_result_of_a_fresh_run(main):
    fresh = main(body := "await seed(); await double(); return await total()")
    plan = main(body, "--dry-run --rerun double")
    assert "what `double` may have written" in plan["notes"][-1]
    advice = next(each for each in plan["warnings"] if "If so, add " in each).partition("If so, add ")[2]
    assert main(body, "--rerun double")["outputs"] != fresh["outputs"]
    assert main(body, advice)["outputs"] == fresh["outputs"]


def test_a_writer_that_returns_a_file_and_may_get_new_inputs_is_a_warning(main):
    main(body := "await seed(path); return await total()", inputs="--path 1")
    assert main(body, "--dry-run", "--path 1")["warnings"] == []
    (warning,) = [each for each in main(body, "--dry-run", "--path 2")["warnings"] if "`seed` runs if" in each]
    assert main(body, warning.rpartition("add ")[2], "--path 2")["outputs"] == {"o0": 2}


def test_a_caught_failure_is_a_warning_and_an_unanswered_question_is_asked_again(main):
    main(body := "return await tolerant() + await review()")
    done = main(body)
    assert names(done["recovery"]["ran"]) == ["review", "ok"]
    assert [each for each in done["warnings"] if "--rerun broken" in each]


def test_the_plan_names_a_reused_random_name_and_a_possible_cache_hit(main):
    main(body := "await put(flyte.io.Dir(path=await new_folder())); return await cached()")
    plan = main(body, "--dry-run --rerun put")
    assert plan["warnings"][0].endswith("--rerun new_folder")
    assert plan["notes"][0] == "`cached` may get a cache hit instead; to prevent that, add --rerun cached"
