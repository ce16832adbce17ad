"""`endings.py CONFIG` asks for the outputs of runs that end in each way. It prints the name of the failed one."""

import asyncio
import sys
from contextlib import contextmanager
from pathlib import Path

import flyte
import flyte.remote
from flyte import errors

env = flyte.TaskEnvironment(name="endings")


@contextmanager
def raises(kind, *texts):
    try:
        yield
    except kind as error:
        assert all(text in str(error) for text in texts), error
    else:
        raise AssertionError(f"no {kind.__name__}")


@env.task
async def divide(x: int) -> float:
    return 1 / x


@env.task
async def fails(x: int) -> float:
    return await divide(x)


@env.task
async def translates() -> float:
    try:
        return await divide(0)
    except errors.RuntimeUserError:
        raise ValueError("its own error") from None


@env.task(timeout=1)
async def times_out() -> None:
    await asyncio.Event().wait()


@env.task
async def asks() -> int:
    return await (await flyte.new_condition.aio("number", prompt="Which?", data_type=int)).wait.aio()


@env.task
async def returns_nothing() -> None: ...


@env.task(retries=1)
async def starts_a_run() -> str:
    """Its second attempt replays the first."""
    run = await flyte.run.aio(divide, 0)
    await run.wait.aio(quiet=True)
    with raises(errors.RuntimeUserError, "divide (action a0) failed first", "return 1 / x"):
        await run.outputs.aio()
    if flyte.ctx().attempt_number == 0:
        raise ValueError("once more")
    return "raised twice"


def call(method, *arguments):
    """Methods of details are coroutine functions, or in newer SDKs have one as `aio`."""
    return asyncio.run(getattr(method, "aio", method)(*arguments))


def ways_to_outputs(run):
    details = (flyte.remote.RunDetails.get(run.name), flyte.remote.ActionDetails.get(run_name=run.name, name="a0"))
    for method, arguments in (("outputs", ()), ("output_literals", ()), ("typed_outputs", ({"o0": int},))):
        yield lambda m=method, a=arguments: getattr(run, m)(*a)
        yield lambda m=method, a=arguments: call(getattr(run, m), *a)
        for each in details:
            yield lambda m=method, a=arguments, d=each: call(getattr(d, m), *a)


def check(run, kind, *texts):
    for ask in ways_to_outputs(run):
        with raises(kind, f"Run {run.name} ", *texts):
            ask()


async def watch(run):
    return [each.phase async for each in run.watch(cache_data_on_done=True)][-1]


def question_of(run):
    while True:
        for action in flyte.remote.Action.listall(for_run_name=run.name):
            if action.name != "a0":
                return action


def main():
    flyte.init_from_config(sys.argv[1], root_dir=Path(__file__).parent)
    failed, late, empty, starter = flyte.run(fails, 0), *map(flyte.run, (times_out, returns_nothing, starts_a_run))
    aborted, answered, translated = flyte.run(asks), flyte.run(asks), flyte.run(translates)

    check(aborted, errors.RuntimeUserError, "has not finished; call wait()")
    aborted.abort("not needed")
    early = flyte.remote.ActionDetails.get(run_name=answered.name, name="a0")
    call(early.inputs)  # The SDK now has None in its cache of outputs.
    question = question_of(answered)
    flyte.remote.Condition.get("number", run_name=answered.name, action_name=question.pb2.metadata.parent).signal(7)
    for run in (failed, late, empty, starter, aborted, answered, translated):
        run.wait(quiet=True)

    assert asyncio.run(watch(failed)) == failed.phase == "failed"
    assert dict(failed.inputs()) == {"x": 0}
    (child,) = (each for each in flyte.remote.Action.listall(for_run_name=failed.name) if each.name != "a0")
    cause = f"Task divide (action {child.name}) failed first", "return 1 / x", "ZeroDivisionError"
    check(failed, errors.RuntimeUserError, "because it failed", *cause)
    with raises(errors.RuntimeUserError, f"Action {child.name} of run {failed.name}", *cause):
        call(call(child.details).outputs)
    with raises(errors.RuntimeUserError, "Task divide", "Then task translates failed", "its own error"):
        translated.outputs()
    check(late, errors.TaskTimeoutError, "because it timed out", "Task times_out")
    check(aborted, errors.ActionAbortedError, "not needed")
    assert (tuple(empty.outputs()), empty.output_literals()) == ((None,), {}), empty.outputs()
    assert answered.outputs()[0] == call(early.outputs)[0] == 7
    assert starter.outputs()[0] == "raised twice"
    print(failed.name)


if __name__ == "__main__":
    main()
