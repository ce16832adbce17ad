"""A data frame that a parent only passes on is the same input. One that it has changed is another."""

from flyteidl2.core.catalog_pb2 import CACHE_HIT


def test_every_task_of_a_cached_pandas_pipeline_hits(server):
    first, second = (server.go("passed_frames", "pipeline") for _ in range(2))
    assert first["outputs"] == second["outputs"] == [12]
    assert [each["cache"] for each in second["actions"].values() if each["parent"]] == [CACHE_HIT] * 3


def test_a_frame_that_the_parent_has_changed_is_new_even_if_it_had_a_hash(server):
    assert server.go("passed_frames", "changes")["outputs"] == [[6, 105, 6, 105]]
