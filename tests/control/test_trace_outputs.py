"""The SDK reads the output URI of every trace that did not fail, so the server never names a missing file."""

from flyteidl2.workflow.run_definition_pb2 import TraceAction

from wingbeat.storage import StorageUnavailable


async def output_uri(plane):
    return (await anext(aiter(plane.watch("run")))).action_update.output_uri


async def test_a_stored_trace_without_outputs_gets_an_empty_file_in_its_runs_folder(plane):
    await plane.create("run")
    await plane.enqueue("run", "notify", trace=TraceAction(name="notify"))
    root, trace = [await plane.control.records.get(plane.id("run", name)) for name in ("a0", "notify")]
    assert trace.output_uri == "", "as every release stored it"
    assert trace.run_output_base != root.run_output_base
    uri = await output_uri(plane)
    assert uri.startswith(f"{root.run_output_base}/")
    assert (await plane.storage.head(uri)).size == 0


async def test_while_the_file_cannot_be_written_the_trace_has_no_uri(plane, monkeypatch):
    async def refuse(uri, data):
        raise StorageUnavailable("the disk is full")

    await plane.create("run")
    await plane.enqueue("run", "notify", trace=TraceAction(name="notify"))
    monkeypatch.setattr(plane.storage, "put", refuse)
    assert await output_uri(plane) == ""
    monkeypatch.undo()
    assert (await plane.storage.head(await output_uri(plane))).size == 0
