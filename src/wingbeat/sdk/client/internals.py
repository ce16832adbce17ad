"""The client plugin's rows of the table in `../internals.py`: what each patch needs, and what happens without it."""

from __future__ import annotations

_SESSION = "flyte.remote._client.auth._session:SessionConfig"

FEATURES: dict[str, tuple[tuple[str, ...], str]] = {
    "client data frame type": (
        ("flyte.types:TypeEngine.register", "flyte.types:TypeTransformer"),
        "`flyte get io` and `flyte run deployed-task` may fail on data frames",
    ),
    "client data frame reading": (
        ("flyte.io.extend:DataFrameTransformerEngine.open_as(sd)", "flyte.storage:get(recursive)"),
        "data frames in the storage folder may not open",
    ),
    "client reading through the server": (
        (
            "flyte._initialize:get_client",
            "flyte.remote._client.controlplane:ClientSet.session_config",
            f"{_SESSION}(http_client)",
            f"{_SESSION}.connect_kwargs",
            "connectrpc.client:ConnectClient.execute_unary(request,method)",
        ),
        "wingbeat:// paths do not open",
    ),
    "client storage detection": (
        (f"{_SESSION}.connect_kwargs", "connectrpc.client:ResponseMetadata.headers"),
        "in a container or through a tunnel, stored data opens only with `wingbeat up --client-data server`",
    ),
    "client debugger link": (
        ("flyte._debug.client:_build_full_url(endpoint,uri)!",),
        "`flyte run --debug` prints an https link even for a server without TLS",
    ),
    "client app failures": (
        ("flyte.remote:App.watch.fn", "flyte.remote:App.get(name,project,domain)"),
        "`flyte serve` does not print why a deployment failed",
    ),
    "client prefetch cache": (
        tuple(f"flyte._internal.runtime.task_serde:{name}" for name in ("get_proto_task(task)", "VersionParameters")),
        "`flyte prefetch hf-model` downloads a model again each time",
    ),
    "client app proxy": (
        (
            "flyte.cli._proxy:_build_authenticator(cfg)!",
            "flyte.remote._client.auth._authenticators.factory:get_async_authenticator(insecure_skip_verify,auth_type)",
            "flyte.remote._client.auth._client_config:RemoteClientConfigStore(http_client)",
            f"{_SESSION}(auth_kwargs)",
        ),
        "`flyte proxy app` works only with single sign-on",
    ),
    "client directory uploads": (
        (
            "flyte._initialize:ensure_client",
            "flyte._initialize:get_init_config",
            "flyte.remote._data:upload_dir(dir_path,verify,prefix)",
            "flyte.remote._data:upload_dir.aio",
            "flyte.remote._data:_upload_single_file(cfg,fp,verify,basedir)",
            "flyte.syncify:syncify",
        ),
        "an uploaded Dir may lose its subfolders",
    ),
}
