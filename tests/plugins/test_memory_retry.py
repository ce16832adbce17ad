import msgspec
import pytest
from flyteidl2.core.tasks_pb2 import Resources
from tests.plugins.pod.support import NOW, context, template

from wingbeat.engine.decide import Policy, decide_transition
from wingbeat.engine.facts import TaskFacts, validation_problem
from wingbeat.engine.state import EngineState, read_state
from wingbeat.plugins import Transition
from wingbeat.plugins.attempt.description import memory_limit
from wingbeat.plugins.attempt.memory import CEILING, FACTOR, memory_retry
from wingbeat.plugins.attempt.pods import pod_of
from wingbeat.plugins.common.defaults import ANNOTATION_TASK_DEFAULTS
from wingbeat.resources import CacheStatus, ErrorInfo, PluginPhase

OPT_IN = {FACTOR: "2", CEILING: "1GiB"}


def action_of(variables, memory="300Mi", *, pod=False, **spec):
    task = template()
    if pod:
        env = [{"name": name, "value": value} for name, value in variables.items()]
        task.k8s_pod.primary_container_name = "main"
        task.k8s_pod.pod_spec["containers"] = [
            {"name": "main", "env": env, "resources": {"limits": {"memory": memory}}}
        ]
    else:
        for name, value in variables.items():
            task.container.env.add(key=name, value=value)
        if memory:
            task.container.resources.requests.add(name=Resources.MEMORY, value=memory)
    return context(task, **spec).action, task


def limits(action, task):
    return [memory_limit(pod_of(memory_retry(action).apply(task, kills)).container) >> 20 for kills in range(4)]


@pytest.mark.parametrize("pod", [False, True])
def test_memory_grows_by_the_factor_up_to_the_ceiling(pod):
    assert limits(*action_of(OPT_IN, pod=pod)) == [300, 600, 1024, 1024]


def test_a_run_can_opt_in_and_the_projects_maximum_is_a_ceiling_too():
    action, task = action_of({}, env_vars=OPT_IN)
    action.metadata.annotations[ANNOTATION_TASK_DEFAULTS] = '{"max": {"memory": "700Mi"}}'
    assert limits(action, task) == [300, 600, 700, 700]
    assert memory_retry(action_of({}, "", env_vars=OPT_IN)[0]) is None


def test_a_ceiling_below_the_request_takes_nothing_away():
    assert limits(*action_of(OPT_IN, "2Gi")) == [2048] * 4


@pytest.mark.parametrize(
    ("variables", "memory", "named"),
    [
        *(({**OPT_IN, FACTOR: bad}, "1Gi", FACTOR) for bad in ("", "0.5", "nan", "inf", "-2", "2x", "2Gi", "1,5")),
        *(({**OPT_IN, CEILING: bad}, "1Gi", CEILING) for bad in ("", "16", "16 gigs", "lots")),
        (OPT_IN, "", "flyte.Resources(memory="),
    ],
)
def test_invalid_settings_fail_the_action_before_it_runs(variables, memory, named):
    problem = validation_problem(action_of(variables, memory)[0])
    assert "task env.main" in problem and named in problem.partition("For example")[0]


def test_only_memory_kills_raise_it_and_other_failures_keep_it():
    action, state, raises = action_of(OPT_IN)[0], EngineState(), []
    failures = [("ValueError", "USER"), ("OOMKilled", "USER"), ("Interrupted", "SYSTEM"), ("ValueError", "USER")]
    for code, kind in [*failures, ("OOMKilled", "USER"), ("OOMKilled", "USER")]:
        failure = Transition(phase=PluginPhase.RETRYABLE_FAILURE, error=ErrorInfo("", code, kind))
        options = {"cache": CacheStatus.DISABLED, "policy": Policy(), "now": NOW}
        decision = decide_transition(action, state, TaskFacts(max_attempts=9), failure, **options)
        action = msgspec.structs.replace(action, status=decision.status)
        state = read_state(action)
        raises.append(state.memory_raises)
    assert raises == [0, 1, 1, 1, 2, 2]
