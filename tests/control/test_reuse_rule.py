"""The pure rule for reuse: each fact that speaks against a result, and what the user can overrule."""

import datetime as dt

import pytest
from msgspec.structs import replace
from tests.control.conftest import task_spec

from wingbeat.catalog.versions import UNKNOWN
from wingbeat.control.recovery import rule
from wingbeat.control.recovery.present import NewCall, Present
from wingbeat.control.recovery.provenance import DeployedCall, ImageUse, InputFiles, Provenance
from wingbeat.control.recovery.rule import Cause, Facts, decide
from wingbeat.control.recovery.secret_versions import SecretUse
from wingbeat.resources import RunId, TaskId
from wingbeat.resources.dependencies import Read
from wingbeat.resources.records import Rerun

RUN = RunId("local", "default", "development", "first")
ELSEWHERE = RunId("local", "other", "production", "second").action("child")
SPEC, NEXT_VERSION = (task_spec(version=each, args=["--tgz", "bundle"]).SerializeToString() for each in ("v1", "v2"))
DEPLOYED = DeployedCall(TaskId("local", "default", "development", "score", "d1"), SPEC, dt.datetime.now(dt.UTC))
EARLIER = Provenance(
    run=RUN,
    spec=SPEC,
    secrets=(SecretUse(RUN, "", "key", ("digest",), ("scope",)),),
    files=(InputFiles(("/data",), "1"),),
)
CALL = NewCall(id=RUN.action("child"), spec=SPEC, variables={}, caps="", input_uri="", moment="")
NOW = Present(CALL, secrets=(("digest", "scope"),), file_versions=("1",))


def facts(earlier=None, call=None, now=None, **fields):
    """Those of an unchanged call, except for the given fields."""
    present = replace(NOW, call=replace(CALL, **call or {}), **now or {})
    return Facts(comparison=(replace(EARLIER, **earlier or {}), present), **fields)


CHANGES = {
    "failure": (Cause.FAILURE, facts(failed_in="first")),
    "debugger": (Cause.DEBUGGED, facts({"debugged": "fit"})),
    "request": (Cause.REQUEST, facts(request="asked")),
    "inputs": (Cause.INPUTS, facts(other_inputs="other")),
    "records": (Cause.MISSING, facts({"missing": "gone"})),
    "source": (Cause.CODE, facts(now={"edit": "edited"})),
    "caller": (Cause.CODE, facts(other_code="edited")),
    "redeployed": (Cause.CODE, facts(now={"redeployed": (("score", False),)})),
    "kept call": (Cause.CODE, facts({"kept_calls": (("leaf", Rerun.KEPT),)})),
    "package": (Cause.IMAGE, facts(now={"image_change": "upgraded"})),
    "latest": (Cause.IMAGE, facts({"images": (ImageUse("env", "tools:latest", False, b""),)})),
    "untagged": (Cause.IMAGE, facts({"images": (ImageUse("env", "registry:5000/tools", False, b""),)})),
    "variable": (Cause.SETTINGS, facts(call={"variables": {"MODE": "1"}})),
    "rotated secret": (Cause.SECRET_VALUE, facts(now={"secrets": (("other", "scope"),)})),
    "other secret": (Cause.SECRET_SCOPE, facts(now={"secrets": (("other", "other"),)})),
    "unrecorded secret": (Cause.SECRET_SCOPE, facts({"secrets": (SecretUse(RUN, "", "key", (), ()),)})),
    "caps": (Cause.RUN, facts({"caps": "cpu=1"})),
    "run": (Cause.RUN, facts({"reads": frozenset({Read.RUN})})),
    "mention of the run": (Cause.RUN, facts(now={"mentions_run": True})),
    "context": (Cause.RUN, facts({"reads": frozenset({Read.CONTEXT})}, now={"context": "other"})),
    "project": (Cause.RUN, facts({"reads": frozenset({Read.PROJECT})}, {"id": ELSEWHERE})),
    "domain": (Cause.RUN, facts({"reads": frozenset({Read.DOMAIN})}, {"id": ELSEWHERE})),
    "version": (Cause.RUN, facts({"reads": frozenset({Read.VERSION})}, {"spec": NEXT_VERSION})),
    "deployed elsewhere": (Cause.RUN, facts({"deployed": (DEPLOYED,)}, {"id": ELSEWHERE})),
    "input data": (Cause.FILES, facts(now={"file_versions": ("2",)})),
    "unchecked data": (
        Cause.FILES,
        facts({"files": (InputFiles(("/data",), UNKNOWN),)}, now={"file_versions": (UNKNOWN,)}),
    ),
    "output data": (Cause.FILES, facts(changed_outputs="overwritten")),
    "lost outputs": (Cause.LOST_OUTPUTS, facts(lost_outputs="missing")),
    "failure below": (Cause.FAILURE_BELOW, facts({"failed_call": "leaf"})),
    "order": (Cause.ORDER, facts(order="it waits")),
}
WAIVERS = {
    "nothing": (frozenset(), ""),
    "--reuse-unchanged": (rule.UNCHANGED_CODE, "IMAGE SETTINGS SECRET_VALUE SECRET_SCOPE"),
    "--reuse": (rule.NAMED, "MISSING CODE IMAGE SETTINGS SECRET_VALUE SECRET_SCOPE RUN FILES FAILURE_BELOW ORDER"),
    "override": (rule.OWN_VERSION, "CODE IMAGE SECRET_VALUE"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_each_change_has_one_cause_that_only_some_options_overrule(change):
    cause, given = CHANGES[change]
    assert decide(given).causes == {cause}
    reused = {option for option, (waivers, _) in WAIVERS.items() if decide(given, waivers).reason is None}
    assert reused == {option for option, (_, causes) in WAIVERS.items() if cause.name in causes.split()}


def test_the_table_has_every_cause():
    assert {cause for cause, _ in CHANGES.values()} | {Cause.ANSWER} == set(Cause)


@pytest.mark.parametrize(
    "given",
    [
        facts(),
        facts(call={"id": ELSEWHERE, "spec": NEXT_VERSION}, now={"context": "other"}),
        facts(call={"variables": {"LOG_LEVEL": "10", "WINGBEAT_REPLAY": "warn"}, "caps": "cpu=1"}),
        facts({"failed_call": "leaf"}, in_recovery=False),
        facts({"kept_calls": (("leaf", Rerun.KEPT),)}, reused_names=frozenset({"leaf"})),
    ],
    ids=["unchanged", "not read", "steering", "caught failure in the cache", "kept again"],
)
def test_what_a_result_did_not_depend_on_does_not_count(given):
    assert decide(given).reasons == ()


def test_a_task_with_an_answer_runs_despite_a_request_unless_only_its_environment_changed():
    asks = {"has_answer": True}
    assert decide(facts(asks, now={"edit": "edited"}), rule.NAMED).reason.cause is Cause.ANSWER
    assert decide(facts(asks, now={"image_change": "upgraded"}), rule.NAMED).reason is None


def test_a_result_that_is_reused_by_request_records_what_spoke_against_it():
    kept = [decide(CHANGES[change][1], rule.NAMED).kept for change in ("package", "source", "order")]
    assert kept == [Rerun.KEPT_UNCHANGED, Rerun.KEPT, Rerun.KEPT_AFTER]
    assert decide(facts(), rule.NAMED).kept is Rerun.NONE
