"""Sends a task's requests for stored data to the server's bucket proxy. See docs/decisions/0047-bucket-proxy.md.

With S3, variables lead there unless the task has keys of its own: Amazon's in a sandbox, and the SDK's in a pod. These
patches decide by the location instead, so they also hold for such a task and for the other clouds. They also keep a
client that was given other keys away from the proxy. Pods get this file through `bundle.py`.
"""

from __future__ import annotations

import datetime as dt
import functools
import inspect
import json
import os
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any, NamedTuple

from ..filesystem.visibility import NOT_GIVEN
from ..needs import installed, unmet
from .deferred import after_import

FEATURE = "bucket proxy"
NEEDS = ("def obstore.fsspec:FsspecStore._split_path(path)", "def obstore.fsspec:FsspecStore._construct_store(bucket)")
PROXY_VARIABLE = "_WINGBEAT_BUCKET_PROXY"
"""Environment variable with a `Proxy` as a JSON list."""
CREDENTIAL_VARIABLE = "_WINGBEAT_CREDENTIAL"
"""Environment variable with the launch's credential, which is also the secret of its key."""
ENDPOINT_VARIABLE = "AWS_ENDPOINT_URL"
"""Not AWS_ENDPOINT_URL_S3, which obstore would prefer to an endpoint that a task's code names."""

_SYNONYMS = {"s3a": "s3", "gcs": "gs", "abfss": "abfs"}
_CLIENT = {"allow_http": True, "timeout": dt.timedelta(days=1)}
_RETRIES = {
    "max_retries": 10_000,
    "retry_timeout": dt.timedelta(hours=1),
    "backoff": {"init_backoff": dt.timedelta(seconds=0.1), "max_backoff": dt.timedelta(seconds=3), "base": 2},
}
"""A task waits for a server that restarts."""
_IDENTITIES = ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_CREDENTIALS_FULL_URI")
"""Variables of a pod's workload identity."""
_Function = Callable[..., Any]


class Proxy(NamedTuple):
    url: str
    storage: str
    """The base URI of what it serves."""
    key_id: str
    store_url: str
    """The endpoint of the bucket's own S3 server; empty for Amazon's."""

    def serves(self, uri: object) -> bool:
        return isinstance(uri, str) and f"{_normalized(uri)}/".startswith(f"{_normalized(self.storage)}/")


_Wrap = Callable[[Proxy, _Function], _Function]


def _normalized(uri: str) -> str:
    scheme, _, rest = uri.partition("://")
    return f"{_SYNONYMS.get(scheme, scheme)}://{rest.rstrip('/')}"


def current() -> Proxy | None:
    """None where the process reaches the storage by itself."""
    text = os.environ.get(PROXY_VARIABLE)
    return Proxy(*json.loads(text)) if text else None


def proxy_location(uri: str) -> tuple[str, str]:
    """The bucket that S3 clients name for a folder's URI, and its key prefix, which is empty or ends with a slash."""
    authority, _, path = uri.partition("://")[2].rstrip("/").partition("/")
    return authority.partition("@")[0], f"{path}/" if path else ""


def open_store(proxy: Proxy, uri: str) -> Any:
    """An obstore store that is rooted at `uri`. Its options override those that the task's own variables imply."""
    bucket, prefix = proxy_location(uri)
    config = {
        "endpoint": proxy.url,
        "access_key_id": proxy.key_id,
        "secret_access_key": os.environ[CREDENTIAL_VARIABLE],
        "virtual_hosted_style_request": False,
        "skip_signature": False,
        "unsigned_payload": True,
    }
    store = import_module("obstore.store").S3Store
    create = functools.partial(store, bucket, prefix=prefix or None, client_options=_CLIENT, retry_config=_RETRIES)
    try:
        return create(config={**config, "aws_endpoint_url_s3": proxy.url})
    except import_module("obstore.exceptions").UnknownConfigurationKeyError:  # This version ignores that variable too.
        return create(config=config)


class _StoredBucket(str):
    """The bucket of a path in the storage. Its hash differs from the name's, so that obstore caches a second store for
    the rest of that bucket."""

    def __hash__(self) -> int:
        return hash((_StoredBucket, str(self)))


def _protocol(filesystem: Any) -> str:
    return str(filesystem.protocol if isinstance(filesystem.protocol, str) else filesystem.protocol[0])


def _split_path(proxy: Proxy, original: _Function) -> _Function:
    def split_path(self: Any, path: str) -> tuple[str, str]:
        bucket, key = original(self, path)
        return _StoredBucket(bucket) if proxy.serves(f"{_protocol(self)}://{bucket}/{key}") else bucket, key

    return split_path


def _construct_store(proxy: Proxy, original: _Function) -> _Function:
    def construct_store(self: Any, bucket: str) -> Any:
        if isinstance(bucket, _StoredBucket):
            return open_store(proxy, f"s3://{bucket}")
        store = original(self, bucket)
        is_s3 = _protocol(self) in ("s3", "s3a")
        if is_s3 and store.config.get("endpoint", os.environ.get(ENDPOINT_VARIABLE)) == proxy.url:
            return _elsewhere(proxy, store)
        return store

    return construct_store


def _elsewhere(proxy: Proxy, store: Any) -> Any:
    """The same store at the real endpoint. Without other keys, it can still read public data."""
    config = dict(store.config)
    region = config.get("region") or os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION") or "us-east-1"
    own = os.environ.get(ENDPOINT_VARIABLE, "")
    own = "" if own == proxy.url else own
    config["endpoint"] = own or proxy.store_url or f"https://s3.{region}.amazonaws.com"
    if config.get("access_key_id") == proxy.key_id:
        del config["access_key_id"]
        config.pop("secret_access_key", None)
    key_id = config.get("access_key_id") or os.environ.get("AWS_ACCESS_KEY_ID") or proxy.key_id
    if key_id == proxy.key_id and store.credential_provider is None and not any(map(os.environ.get, _IDENTITIES)):
        config["skip_signature"] = True
    options = {name: getattr(store, name) for name in ("client_options", "retry_config", "credential_provider")}
    return type(store)(config=config, **options)


def _explaining(proxy: Proxy, original: _Function) -> _Function:
    """For the SDK's functions that begin with a HEAD request, whose refusal cannot carry the proxy's message."""
    parameter = next(iter(inspect.signature(original).parameters))

    async def explaining(*args: Any, **options: Any) -> Any:
        try:
            return await original(*args, **options)
        except import_module("obstore.exceptions").PermissionDeniedError as error:
            uri = args[0] if args else options.get(parameter)
            if proxy.serves(uri):
                raise PermissionError(f"{uri} cannot be read: {NOT_GIVEN}") from error
            raise

    return explaining


def _through_fsspec(proxy: Proxy, original: _Function) -> _Function:
    """For the functions of Arrow and pandas that take a path and an optional file system, and without one choose
    Arrow's own client."""
    parameter = list(inspect.signature(original).parameters)[1]

    def resolve(path: Any, *args: Any, **options: Any) -> Any:
        given = args[0] if args else options.get(parameter)
        is_fsspec = options.get("storage_options") is not None
        if given is not None or is_fsspec or not proxy.serves(path):
            return original(path, *args, **options)
        options.pop(parameter, None)
        scheme, _, location = path.partition("://")
        filesystem = import_module("obstore.fsspec").FsspecStore(scheme)
        return original(location, filesystem, *args[1:], **options)

    return resolve


def _create_client(proxy: Proxy, original: _Function) -> _Function:
    """botocore applies the endpoint's variable to every service and to any keys."""
    signature = inspect.signature(import_module("botocore.session").Session.create_client)

    def create_client(*args: Any, **options: Any) -> Any:
        given = signature.bind(*args, **options).arguments
        session = given.pop("self")
        if given.get("endpoint_url") or os.environ.get(ENDPOINT_VARIABLE) != proxy.url:
            return original(session, **given)
        is_s3 = given["service_name"] == "s3"
        if is_s3 and _signs_with(proxy.key_id, session, given):
            return original(session, **given)
        if is_s3 and proxy.store_url:
            return original(session, **{**given, "endpoint_url": proxy.store_url})
        ignoring = import_module("botocore.config").Config(ignore_configured_endpoint_urls=True)
        config = given["config"].merge(ignoring) if given.get("config") else ignoring
        return original(session, **{**given, "config": config})

    return create_client


def _signs_with(key_id: str, session: Any, given: dict[str, Any]) -> bool:
    if getattr(given.get("config"), "signature_version", None) is import_module("botocore").UNSIGNED:
        return False
    if given.get("aws_access_key_id"):
        return bool(given["aws_access_key_id"] == key_id)
    if session.profile:
        return False
    # Not `get_credentials`, which may send a request, and which aiobotocore makes a coroutine function.
    credentials = getattr(session, "_credentials", None)
    return bool(key_id == (credentials.access_key if credentials else os.environ.get("AWS_ACCESS_KEY_ID")))


def _patch(proxy: Proxy, owner: Any, name: str, wrap: _Wrap) -> None:
    original = getattr(owner, name, None)
    if original is not None:
        setattr(owner, name, functools.wraps(original)(wrap(proxy, original)))


def _patch_after_import(proxy: Proxy, module: str, attribute: str, wrap: _Wrap) -> None:
    def patch() -> None:
        owner, _, name = attribute.rpartition(".")
        found = sys.modules[module]
        _patch(proxy, getattr(found, owner, None) if owner else found, name, wrap)

    after_import(module, patch)


def install() -> str:
    """Returns "" on success, and where there is no proxy. Otherwise the result says why obstore does not fit."""
    proxy = current()
    if proxy is None or FEATURE in installed():
        return ""
    if problem := unmet(NEEDS):
        return problem
    installed().add(FEATURE)
    filesystem = import_module("obstore.fsspec").FsspecStore
    _patch(proxy, filesystem, "_split_path", _split_path)
    _patch(proxy, filesystem, "_construct_store", _construct_store)
    filesystem.clear_instance_cache()
    for name in ("get", "open"):
        _patch(proxy, import_module("flyte.storage"), name, _explaining)
    for module in ("pyarrow.fs", "pyarrow.parquet.core", "pyarrow.orc"):  # The last two may have copied the name.
        _patch_after_import(proxy, module, "_resolve_filesystem_and_path", _through_fsspec)
    _patch_after_import(proxy, "pandas.io.parquet", "_get_path_or_handle", _through_fsspec)
    _patch_after_import(proxy, "botocore.session", "Session.create_client", _create_client)
    _patch_after_import(proxy, "aiobotocore.session", "AioSession.create_client", _create_client)
    return ""


def install_in_pod() -> None:
    """With S3, an SDK that the patches do not fit still finds the proxy by its variables."""
    if problem := install():
        print(f"wingbeat: the {FEATURE} does not fit this version of flyte: {problem}", file=sys.stderr)


if __name__ == "__main__":
    install_in_pod()
    del sys.argv[0]
    import_module("flyte._bin.serve").main()
