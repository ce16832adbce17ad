"""What a run, its tasks and the settings say reaches the actions."""

from flyteidl2.dataproxy.dataproxy_service_pb2 import UploadInputsRequest
from flyteidl2.settings.settings_definition_pb2 import ScopeLevel
from flyteidl2.settings.settings_service_pb2 import CreateSettingsRequest, GetSettingsRequest

from wingbeat.resources.taskaction import ANNOTATION_QUEUE, ANNOTATION_RAW_DATA_PREFIX, ANNOTATION_RUN_LIMIT


async def waits(plane, run, action):
    notes = (await plane.store.get(plane.id(run, action))).metadata.annotations
    return notes[ANNOTATION_QUEUE], int(notes[ANNOTATION_RUN_LIMIT])


async def test_children_wait_in_the_queue_of_their_parent_unless_they_name_another_and_share_the_run_s_limit(plane):
    await plane.create("limited", run_spec={"queue": "gpu", "max_action_concurrency": 3})
    await plane.enqueue("limited", "child")
    request = plane.child_request("limited", "other")
    request.action.task.queue = "urgent"
    await plane.actions.enqueue(request)
    assert await waits(plane, "limited", "a0") == ("gpu", 3)
    assert await waits(plane, "limited", "child") == ("gpu", 3)
    assert await waits(plane, "limited", "other") == ("urgent", 3)


async def test_a_queue_that_is_not_there_is_told_among_the_events_of_the_run(plane):
    await plane.create("lost", run_spec={"queue": "nowhere"})
    attempt = (await plane.control.records.attempts(plane.id("lost")))[0]
    assert ["queue 'nowhere' not found" in reason.message for reason in attempt.reasons] == [True]


def value(**content):
    return {"state": "SETTING_STATE_VALUE", **content}


def entries(**values):
    return value(map_value={"entries": values})


PROJECT = {"domain": "development", "project": "default"}


async def test_a_run_that_names_no_queue_and_no_limit_has_those_of_the_nearest_settings(plane):
    everywhere = {"default_queue": value(string_value="all"), "max_action_concurrency": value(int_value=9)}
    for key, run in (({}, everywhere), (PROJECT, {"max_action_concurrency": value(int_value=4)})):
        await plane.settings.create_settings(CreateSettingsRequest(key=key, settings={"run": run}))
    await plane.create("plain")
    await plane.create("own", run_spec={"queue": "mine", "max_action_concurrency": 1})
    assert await waits(plane, "plain", "a0") == ("all", 4)
    assert await waits(plane, "own", "a0") == ("mine", 1)


async def test_labels_and_variables_of_all_levels_reach_a_run_and_its_own_come_first(plane):
    for key, more in (
        ({}, {"environment_variables": entries(A="org", B="org", C="org"), "labels": entries(team="owls")}),
        (PROJECT, {"environment_variables": entries(B="project", C="project"), "annotations": entries(note="hoot")}),
    ):
        await plane.settings.create_settings(CreateSettingsRequest(key=key, settings=more))
    await plane.create("run", run_spec={"envs": {"values": [{"key": "C", "value": "run"}]}})
    await plane.enqueue("run", "child")
    for name in ("a0", "child"):
        action = await plane.store.get(plane.id("run", name))
        assert action.spec.env_vars == {"A": "org", "B": "project", "C": "run"}
        assert (action.metadata.labels["team"], action.metadata.annotations["note"]) == ("owls", "hoot")
    record = await plane.control.records.get(plane.id("run"))
    assert record.labels == {"team": "owls"}


async def test_data_of_runs_is_where_the_settings_say(plane, make):
    elsewhere, raw = plane.storage.join("elsewhere"), plane.storage.join("raw-of-all")
    settings = {
        "run": {"run_base_dir": value(string_value=elsewhere)},
        "storage": {"raw_data_path": value(string_value=raw)},
    }
    await plane.settings.create_settings(CreateSettingsRequest(key=PROJECT, settings=settings))
    request = UploadInputsRequest(project_id={"name": "default", "domain": "development"}, inputs=make.inputs(n=3))
    request.task_spec.CopyFrom(make.task_spec())
    uploaded = (await plane.data.upload_inputs(request)).offloaded_input_data
    assert uploaded.uri.startswith(elsewhere)
    await plane.create("run")
    action = await plane.store.get(plane.id("run"))
    assert action.spec.run_output_base.startswith(f"{elsewhere}/local/default/development/run")
    assert action.metadata.annotations[ANNOTATION_RAW_DATA_PREFIX] == raw


async def test_a_level_that_unsets_a_setting_ends_what_is_above_it(plane):
    for key, more in (
        ({}, {"environment_variables": entries(A="org"), "run": {"default_queue": value(string_value="all")}}),
        (
            {"domain": "development"},
            {
                "environment_variables": {"state": "SETTING_STATE_UNSET"},
                "run": {"default_queue": {"state": "SETTING_STATE_UNSET"}},
            },
        ),
        (PROJECT, {"environment_variables": entries(B="project")}),
    ):
        await plane.settings.create_settings(CreateSettingsRequest(key=key, settings=more))
    settings = (await plane.settings.get_settings(GetSettingsRequest(key=PROJECT))).settingsRecord.settings
    assert dict(settings.environment_variables.map_value.entries) == {"B": "project"}
    assert settings.environment_variables.scope_level == ScopeLevel.SCOPE_LEVEL_PROJECT
    await plane.create("run")
    assert ANNOTATION_QUEUE not in (await plane.store.get(plane.id("run"))).metadata.annotations
