"""A data frame of equal content is the same input. One that a parent has changed is another."""

import pandas as pd
from flyteidl2.core.catalog_pb2 import CACHE_DISABLED, CACHE_HIT, CACHE_POPULATED


def test_every_task_of_a_cached_pandas_pipeline_hits(server):
    first, second = (server.go("passed_frames", "pipeline") for _ in range(2))
    assert first["outputs"] == second["outputs"] == [12]
    assert [each["cache"] for each in second["actions"].values() if each["parent"]] == [CACHE_HIT] * 3


def test_a_frame_that_the_parent_has_changed_is_new_even_if_it_had_a_hash(server):
    assert server.go("passed_frames", "changes")["outputs"] == [[6, 105, 6, 105]]


def statuses(run):
    return sorted(each["cache"] for each in run["actions"].values() if each["cache"] != CACHE_DISABLED)


def test_frames_that_were_stored_again_hit_whoever_made_them(server, tmp_path):
    def run(values):
        pd.DataFrame({"given": values}).to_parquet(path := tmp_path / "given.parquet")
        return server.go("passed_frames", "made_anew", "--given", str(path))

    first, second, changed = run([1, 2]), run([1, 2]), run([2, 1])
    assert statuses(first) == [CACHE_POPULATED] * 4
    assert statuses(second) == [CACHE_HIT] * 4
    assert second["outputs"] == first["outputs"]
    assert statuses(changed) == [CACHE_HIT] * 2 + [CACHE_POPULATED] * 2
    assert "{0: 2, 1: 1}" in changed["outputs"][0][2]


def test_other_columns_types_labels_or_rows_are_other_content(server):
    assert server.go("passed_frames", "nearly_equal")["outputs"] == [True]


def test_serialized_calls_with_equal_frames_run_once(server):
    assert statuses(server.go("passed_frames", "at_once")) == [CACHE_HIT] * 2 + [CACHE_POPULATED]
