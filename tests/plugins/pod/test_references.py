"""Text reaches a container unchanged. tests/contract checks the same against a real kubelet."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.plugins.pod.support import CONTRACT, context, template

from wingbeat.plugins.common.references import escape, expand, substitute
from wingbeat.plugins.pod import PodSettings, build_pod

VARIABLES = {"KEY": "leaked", "a": "leaked"}
texts = st.lists(st.sampled_from(["$", "$$", "(", ")", "KEY", "$(KEY)", "a", " ", "\n", "é"]), max_size=8).map("".join)


def kubelet(text):
    """Character by character, as Kubernetes documents it."""
    result, at = "", 0
    while at < len(text):
        pair = text[at : at + 2]
        if pair == "$$":
            result, at = result + "$", at + 2
        elif pair == "$(" and (end := text.find(")", at)) > 0:
            result, at = result + VARIABLES.get(text[at + 2 : end], text[at : end + 1]), end + 1
        else:
            result, at = result + text[at], at + 1
    return result


@given(texts)
def test_escaped_text_arrives_unchanged(text):
    assert kubelet(escape(text)) == text
    assert "$é" not in escape(text).replace("$$", ""), "the kubelet would split the character"
    assert expand(text, VARIABLES) == kubelet(text)


@given(texts, texts, texts)
def test_an_inserted_value_forms_no_reference_with_its_surroundings(before, value, after):
    def insert(parts):
        return [part.replace("{{x}}", value) for part in parts]

    written = before + "{{x}}" + after
    (result,) = substitute([written], insert)
    assert kubelet(result) == kubelet(written).replace("{{x}}", value)


@pytest.mark.parametrize(
    ("expands", "written", "received"),
    [
        (True, "pa$$word", "pa$$word"),
        (True, "$(KEY) $$(KEY) $$", "leaked $(KEY) $$"),
        (False, "$(KEY) $$(KEY) $$", "$(KEY) $$(KEY) $$"),
    ],
)
def test_variables_of_the_task_and_the_run(expands, written, received):
    task = template()
    task.container.env.add(key="OWN", value=written)
    task.container.args.append(written)
    settings = PodSettings(expand_references=expands)
    pod = build_pod(context(task, env_vars={"RUNS": written}), settings, CONTRACT, namespace="flyte")
    (container,) = pod["spec"]["containers"]
    env = {each["name"]: kubelet(each.get("value", "")) for each in container["env"]}
    assert (env["OWN"], env["RUNS"]) == (received, received)
    assert kubelet(container["args"][-1]) == (kubelet(written) if expands else written)


def test_by_default_a_command_arrives_as_written():
    task = template()
    task.container.args.append("echo $$ $(KEY)")
    (container,) = build_pod(context(task), PodSettings(), CONTRACT, namespace="flyte")["spec"]["containers"]
    assert kubelet(container["args"][-1]) == "echo $$ $(KEY)"
