"""The client plugin's rows of the table in `../internals.py`: what each patch needs, and what happens without it."""

from __future__ import annotations

from .. import bundle_credentials, bundle_imports, bundle_links
from ..needs import PLAIN_HTTP
from ..remote import outputs, routes
from ..runtime import bucket_objects, folder_uploads, packages
from . import build_folder, code_sandbox, derived_fields, package_loading, starts

LOGIN = (
    "def flyte.remote._client.auth._authenticators.factory:get_async_authenticator(insecure_skip_verify,auth_type)",
    "def flyte.remote._client.auth._client_config:RemoteClientConfigStore(http_client)",
    *routes.session_needs("endpoint", "insecure", "insecure_skip_verify", "http_client", "auth_kwargs"),
)

COMMAND_INPUTS = "client inputs on the command line"
_SETTINGS = "flyte.remote._settings"

FEATURES: dict[str, tuple[tuple[str, ...], str]] = {
    COMMAND_INPUTS: (
        (
            *(
                f"def flyte.cli.{module}:to_click_option(input_name,literal_var,python_type,default_val)!"
                for module in ("_params", "_run")
            ),
            *(f"def flyte.cli._params:{kind}ParamType.convert" for kind in ("File", "Dir", "StructuredDataset")),
            "def flyte.cli._run:RunTaskCommand.invoke",
            *(f"attribute flyte.cli._run:RunRemoteTaskCommand.{name}" for name in ("task_name", "version")),
            "async flyte.types._type_engine:TypeEngine.dict_to_literal_map(d,type_hints)!",
            "value flyte.io.extend:DataFrameTransformerEngine.DECODERS",
        ),
        "`flyte run` and `flyte rerun` refuse tasks with inputs",
    ),
    "client settings files": (
        (
            f"def {_SETTINGS}:Settings.parse_yaml(yaml_content)!",
            f"def {_SETTINGS}:Settings._format_value(value)!",
            *(f"value {_SETTINGS}:{name}" for name in ("_LEAF_TYPES", "_YAML_UNSET_TOKEN", "UNSET")),
        ),
        "`flyte edit settings` is refused",
    ),
    "client data frame type": (
        ("def flyte.types:TypeEngine.register", "def flyte.types:TypeTransformer"),
        "`flyte get io` and `flyte run deployed-task` may fail on data frames",
    ),
    "client data frame reading": (
        ("async flyte.io.extend:DataFrameTransformerEngine.open_as(sd)", "async flyte.storage:get(recursive)"),
        "data frames in the storage folder may not open",
    ),
    "client reading through the server": (
        (
            *routes.session_needs("http_client", "insecure"),
            f"def {routes.SESSION}.connect_kwargs",
            "async connectrpc.client:ConnectClient.execute_unary(request,method)",
        ),
        "wingbeat:// paths do not open",
    ),
    "client storage detection": (
        (
            f"def {routes.SESSION}.connect_kwargs",
            "def,attribute connectrpc.client:ResponseMetadata.headers",
            "def,attribute connectrpc.request:RequestContext.method",
        ),
        "in a container or through a tunnel, stored data opens only with `wingbeat up --client-data server`",
    ),
    "client debugger link": (
        ("def flyte._debug.client:_build_full_url(endpoint,uri)!", *routes.session_needs("endpoint")),
        "`flyte run --debug` prints an https link even for a server without TLS",
    ),
    "client app failures": (
        (
            "syncify flyte.remote:App.watch",
            "async flyte.remote:App.watch.fn",
            "syncify flyte.remote:App.get(name,project,domain)",
        ),
        "`flyte serve` does not print a deployment's status, its URL or why it failed",
    ),
    "client app selection": (
        (
            "def flyte._internal.resolvers.app_env:AppEnvResolver.loader_args(app_env)",
            "def flyte.app:AppEnvironment",
        ),
        "deploying an app is refused",
    ),
    "client app variables": (
        ("async flyte._serve:_Serve._serve_remote(self,app_env)!", "attribute flyte._serve:_Serve._env_vars"),
        "`flyte serve --env-var` is refused",
    ),
    "client server hints": (
        ("def flyte.cli._run:RunTaskCommand.invoke(ctx)",),
        "`flyte run` and `flyte serve` do not say how to start a server",
    ),
    "client prefetch cache": (
        tuple(
            f"def flyte._internal.runtime.task_serde:{name}" for name in ("get_proto_task(task)", "VersionParameters")
        ),
        "`flyte prefetch hf-model` downloads a model again each time",
    ),
    "client app proxy": (
        ("def flyte.cli._proxy:_build_authenticator(cfg)!", *LOGIN),
        "`flyte proxy app` works only with single sign-on",
    ),
    outputs.FEATURE: (outputs.NEEDS, "`outputs()` is refused"),
    outputs.WAITING: (outputs.WAITING_NEEDS, "`wait()` may raise the error of a run that fails"),
    "client progress of runs": (
        ("syncify flyte.remote._run:Run.wait(self,quiet,wait_for)!", "def flyte.syncify:syncify", *routes.NEEDS),
        "`run.wait()` shows neither the tasks' output nor the task that failed first",
    ),
    "client notes on new runs": (
        starts.NEEDS,
        "a script gets no plan of a recovery, and no warning of an unused server",
    ),
    "client uploads in blocks": (
        (
            "async flyte.remote._data:_upload_with_retry(fp,signed_url,extra_headers,verify)",
            "flyte.remote._data:aiofiles.open",
            "def flyte.remote._data:hash_file(file_path)!",
            "def flyte._code_bundle.bundle:hash_file(file_path)!",
        ),
        "uploads may be very slow, and show no progress",
    ),
    "client bundling speed": (
        (
            "def flyte._code_bundle._utils:_file_is_in_directory(file,directory)!",
            "def flyte._code_bundle._utils:list_imported_modules_as_files",
        ),
        "runs are submitted more slowly",
    ),
    "client without Sentry": (
        ("def flyte._sentry:count(key,value,tags)!", "def flyte._sentry:init()!"),
        "runs are submitted more slowly",
    ),
    "client without TLS set-up": (
        (*PLAIN_HTTP, "def flyte.remote._client.auth._session:_build_pyqwest_client(tls_ca_cert)"),
        "runs are submitted more slowly",
    ),
    build_folder.FEATURE: (build_folder.NEEDS, "image builds are refused"),
    code_sandbox.FEATURE: (code_sandbox.NEEDS, "`flyte.sandbox.create` is refused"),
    bundle_links.FEATURE: (bundle_links.NEEDS, "`include` and `--copy-style all` are refused"),
    bundle_credentials.FEATURE: (bundle_credentials.NEEDS, "`include` and `--copy-style all` are refused"),
    bundle_imports.FEATURE: (bundle_imports.NEEDS, "a bundle has only the loaded modules, and what `include` names"),
    derived_fields.FEATURE: (derived_fields.NEEDS, "a run of a deployed task must give more fields of a default"),
    packages.FEATURE: (packages.NEEDS, "a package in `src` needs `--root-dir src`"),
    package_loading.FEATURE: (package_loading.NEEDS, "a file in a package is loaded as a script"),
    bucket_objects.FEATURE: (bucket_objects.NEEDS, "buckets are refused"),
    folder_uploads.FEATURE: (folder_uploads.NEEDS, "`Dir.from_local` is refused"),
    "client directory uploads": (
        (
            "def flyte._initialize:ensure_client",
            "def flyte._initialize:get_init_config",
            "syncify flyte.remote._data:upload_dir(dir_path,verify,prefix)",
            "syncify flyte.remote:upload_dir",
            "async flyte.remote._data:_upload_single_file(cfg,fp,verify,basedir)",
            "def flyte.syncify:syncify",
        ),
        "a local Dir is refused as the input of a run",
    ),
}
