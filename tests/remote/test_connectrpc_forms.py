"""The client plugin works with connectrpc 0.10, and with 0.11, which has properties and another default codec."""

import asyncio
import runpy
import sys
from types import SimpleNamespace

import pytest
from connectrpc.client import ResponseMetadata
from connectrpc.request import RequestContext
from flyteidl2.dataproxy.dataproxy_service_pb2 import CreateUploadLocationRequest, CreateUploadLocationResponse

from wingbeat.sdk import internals
from wingbeat.sdk.client import session
from wingbeat.sdk.client.protocol import STAT, STORAGE_HEADER


@pytest.mark.parametrize("form", [lambda method: method, property], ids=["methods", "properties"])
@pytest.mark.parametrize(("method", "prefix"), [("CreateUploadLocation", "wingbeat://"), ("ListProjects", "")])
def test_storage_detection_works_with_both_forms_of_accessors(form, method, prefix, monkeypatch, tmp_path):
    storage = tmp_path / "not-visible"
    monkeypatch.setattr(RequestContext, "method", form(lambda _: SimpleNamespace(name=method)))
    monkeypatch.setattr(ResponseMetadata, "headers", form(lambda _: {STORAGE_HEADER: f"1 {storage}"}))

    async def call_next(request, ctx):
        return CreateUploadLocationResponse(native_url=f"{storage}/uploads/a")

    request, ctx = CreateUploadLocationRequest(filename_root="a"), object.__new__(RequestContext)
    response = asyncio.run(session._Interceptor().intercept_unary(call_next, request, ctx))
    assert response.native_url == f"{prefix}{storage}/uploads/a"
    assert internals.problem("client storage detection") == ""


@pytest.mark.parametrize(("session_options", "codec"), [({}, "google"), ({"codec": "the SDK's"}, "the SDK's")])
def test_the_file_system_uses_the_codec_for_google_protobuf(session_options, codec, monkeypatch):
    class Client(dict):
        async def execute_unary(self, request, method):
            return self["codec"]

    config = SimpleNamespace(connect_kwargs=lambda: session_options)
    monkeypatch.setitem(
        sys.modules, "connectrpc.compat", SimpleNamespace(google_protobuf_binary_codec=lambda: "google")
    )
    monkeypatch.setattr("connectrpc.client.ConnectClient", Client)
    monkeypatch.setattr("flyte._initialize.get_client", lambda: SimpleNamespace(session_config=config))
    monkeypatch.delitem(sys.modules, "wingbeat.sdk.client.filesystem", raising=False)
    filesystem = runpy.run_module("wingbeat.sdk.client.filesystem")
    assert asyncio.run(filesystem["_call"](STAT, "/a")) == codec
