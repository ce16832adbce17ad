"""The variables by which a cloud's storage is reached: endpoint, keys and the like, as whoever starts the server sets
them.

The server and its tasks outside sandboxes read the same ones: those of the Flyte SDK (`FLYTE_AWS_*`), and the cloud's
own for its storage and identity, but not for its other services. They are secrets. Nothing here is ever written to disk
or to a log.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

_HTTP_OPTIONS = ("ALLOW_", "CONNECT_TIMEOUT", "HTTP", "POOL_", "PROXY_", "SKIP_SIGNATURE", "TIMEOUT", "USER_AGENT")
_GOOGLE = ("APPLICATION_CREDENTIALS", "BASE_URL", "BEARER_TOKEN", "BUCKET", "CLOUD_PROJECT", "SERVICE_ACCOUNT")
_AZURE_STORAGE = ("CONTAINER_NAME", "DISABLE_TAGGING", "ENDPOINT", "FABRIC_", "STORAGE_", "USE_")
_AZURE_IDENTITY = ("AUTHORITY_", "CLIENT_", "CONFIG_DIR", "FEDERATED_", "IDENTITY_", "MSI_", "OBJECT_ID", "TENANT_ID")
_AZURE = (
    *(f"AZURE_{name}" for name in (*_AZURE_STORAGE, *_AZURE_IDENTITY, *_HTTP_OPTIONS)),
    *("AZURITE_BLOB_STORAGE_URL", "IDENTITY_ENDPOINT", "IDENTITY_HEADER"),
)
_PREFIXES = {
    "s3": ("AWS_", "FLYTE_AWS_"),
    "gs": (*(f"GOOGLE_{name}" for name in (*_GOOGLE, *_HTTP_OPTIONS)), "GCE_METADATA_"),
    "abfs": _AZURE,
    "abfss": _AZURE,
}
_AWS_API_KEYS = "AWS_BEARER_TOKEN_"
"""Of single services, such as Bedrock. All other variables of AWS configure its clients."""

AWS_FILES = ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE")
GOOGLE_FILES = ("GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SERVICE_ACCOUNT_PATH")
_FILES = (*AWS_FILES, *GOOGLE_FILES, "AZURE_FEDERATED_TOKEN_FILE")
AZURE_KEYS = ("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_ACCESS_KEY", "AZURE_STORAGE_MASTER_KEY")

_S3_CONFIG = {
    "FLYTE_AWS_ENDPOINT": "endpoint",
    "FLYTE_AWS_ACCESS_KEY_ID": "access_key_id",
    "FLYTE_AWS_SECRET_ACCESS_KEY": "secret_access_key",
}
_S3_STYLE = "FLYTE_AWS_S3_ADDRESSING_STYLE"

_TWINS = {
    "FLYTE_AWS_ENDPOINT": "AWS_ENDPOINT_URL_S3",
    "FLYTE_AWS_ACCESS_KEY_ID": "AWS_ACCESS_KEY_ID",
    "FLYTE_AWS_SECRET_ACCESS_KEY": "AWS_SECRET_ACCESS_KEY",
}
"""Arrow, with which the SDK reads tables, has an S3 client of its own that only knows Amazon's names."""

AWS_IDENTITY = frozenset(
    [
        "FLYTE_AWS_ACCESS_KEY_ID",
        "FLYTE_AWS_SECRET_ACCESS_KEY",
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_PROFILE",
    ]
)
AWS_ENDPOINTS = ("AWS_ENDPOINT_URL_S3", "FLYTE_AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
"""In the order of their precedence."""
_KINDS = (frozenset(AWS_ENDPOINTS), AWS_IDENTITY)
"""Variables that only make sense together: half a key of one account and half of another opens nothing."""

_ENDPOINTS = (*AWS_ENDPOINTS, "GOOGLE_BASE_URL", "AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT", "AZURITE_BLOB_STORAGE_URL")
LOCATION_VARIABLES = (
    *_ENDPOINTS,
    *("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST", _S3_STYLE),
    *("AZURE_STORAGE_ACCOUNT_NAME", "AWS_ALLOW_HTTP", "GOOGLE_ALLOW_HTTP", "AZURE_ALLOW_HTTP"),
)
"""They say where the store is, and give no access to it."""
_SECRETS = (
    *("FLYTE_AWS_SECRET_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "GOOGLE_SERVICE_ACCOUNT_KEY"),
    *(*AZURE_KEYS, "AZURE_STORAGE_SAS_KEY", "AZURE_STORAGE_SAS_TOKEN", "AZURE_CLIENT_SECRET"),
)
KEY_VARIABLES = (
    *(*_SECRETS, *GOOGLE_FILES),
    *("FLYTE_AWS_ACCESS_KEY_ID", "AWS_ACCESS_KEY_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_ID"),
)
"""The identities that work without a home folder and without the machine's metadata service."""


def access_variables(storage_uri: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Those of `environ` that are about the cloud of `storage_uri`; none where the storage is a folder.

    Paths of files become absolute, because tasks have other working and home directories.
    """
    scheme, separator, _ = storage_uri.partition("://")
    prefixes = _PREFIXES.get(scheme, ()) if separator else ()
    access = {name: value for name, value in environ.items() if value and name.startswith(prefixes)}
    access = {name: value for name, value in access.items() if not name.startswith(_AWS_API_KEYS)}
    paths = {name: os.path.expanduser(access[name]) for name in _FILES if name in access}  # noqa: PTH111
    return access | {name: str(Path(path).absolute()) for name, path in paths.items() if os.path.isfile(path)}  # noqa: PTH113


def secret_variables(access: Mapping[str, str]) -> list[str]:
    """The names of those that logs must not show."""
    return [name for name in task_variables(access, {}) if name in _SECRETS]


def credential_files(access: Mapping[str, str]) -> list[str]:
    """The files that `access` names, which a sandbox or a container must therefore see."""
    return [value for value in access.values() if value.startswith("/") and os.path.isfile(value)]  # noqa: PTH113


def endpoints(access: Mapping[str, str]) -> list[str]:
    """The store's URLs that `access` names, which a sandbox must therefore reach."""
    return [access[name] for name in _ENDPOINTS if name in access]


def store_config(access: Mapping[str, str]) -> dict[str, str]:
    """What `access` says beyond the cloud's own variables, which obstore reads itself, in obstore's words. The SDK
    translates its variables in the same way, so server and tasks come to the same store."""
    config = {key: access[name] for name, key in _S3_CONFIG.items() if access.get(name)}
    if style := access.get(_S3_STYLE):
        config["virtual_hosted_style_request"] = "true" if style == "virtual" else "false"
    return config


def aws_profile(access: Mapping[str, str], config: Mapping[str, str]) -> str:
    """The profile that the SDK uses, given this `store_config`; empty if it uses none."""
    has_key = {"access_key_id", "secret_access_key"} <= config.keys()
    return access.get("AWS_PROFILE", "") if "AWS_CONFIG_FILE" in access and not has_key else ""


def task_variables(access: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """What a task needs of `access`, beside the variables `own` that it has already. Where those hold an endpoint or a
    key, it gets nothing of that kind from us."""
    offered = dict(access)
    for kind in _KINDS:
        twins = {twin: access[name] for name, twin in _TWINS.items() if name in kind and name in access}
        if not any(name in kind and not name.startswith("FLYTE_") for name in access):
            offered |= twins
        if any(own.get(name) for name in kind):
            offered = {name: value for name, value in offered.items() if name not in kind}
    return {name: value for name, value in offered.items() if name not in own}
