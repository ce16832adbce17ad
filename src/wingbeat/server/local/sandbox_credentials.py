"""The bucket's credentials for sandboxes, which cannot read the logins below the server's home folder.

A sandbox sees the files that the returned variables name. No other file of the server's user is exposed for this.
"""

from __future__ import annotations

import importlib
import os
from pathlib import Path
from typing import NoReturn

from wingbeat.server.config.settings import Settings, SettingsError
from wingbeat.server.wiring import storage_variables
from wingbeat.storage.access import AWS_IDENTITY, access_variables, aws_profile, store_config

_AWS_FILES = ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE")
_AWS_KEYS = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
_AWS_LOGINS = {"sso_session", "sso_start_url", "login_session"}
_GOOGLE_IDENTITY = ("GOOGLE_APPLICATION_CREDENTIALS", "GOOGLE_SERVICE_ACCOUNT", "GOOGLE_SKIP_SIGNATURE")
_GCLOUD_LOGIN = ".config/gcloud/application_default_credentials.json"


def task_storage_variables(settings: Settings) -> dict[str, str]:
    """The variables with which tasks and apps use the storage. Raises SettingsError."""
    if settings.isolation == "sandbox" and settings.storage_folder is None:
        return sandbox_access(settings.storage_uri)
    return storage_variables(settings.storage_uri, settings.data_dir)


def sandbox_access(storage_uri: str) -> dict[str, str]:
    """`access_variables` that give a sandbox the server's identity. Raises SettingsError if there are none."""
    access = access_variables(storage_uri, os.environ)
    access |= {name: str(Path(access[name]).expanduser().absolute()) for name in _AWS_FILES if name in access}
    if profile := aws_profile(access, store_config(access)):
        return _with_profile(access, profile)
    has_google_identity = any(name.startswith(_GOOGLE_IDENTITY) for name in access)
    if storage_uri.startswith("gs://") and not has_google_identity and (Path.home() / _GCLOUD_LOGIN).is_file():
        access["GOOGLE_APPLICATION_CREDENTIALS"] = str(Path.home() / _GCLOUD_LOGIN)
    return access


def _with_profile(access: dict[str, str], profile: str) -> dict[str, str]:
    """Keys from ~/.aws/credentials are passed as variables, because that file also holds those of other profiles."""
    try:
        importlib.import_module("boto3")
        session = importlib.import_module("botocore.session").Session(profile=profile)
        own, profiles = session.get_scoped_config(), session.full_config["profiles"]
        file = Path(session.get_config_variable("credentials_file")).expanduser()
        stored = importlib.import_module("botocore.configloader").raw_config_parse(file) if file.is_file() else {}
    except Exception:
        return access  # Opening the storage reports this, or uses AWS_ACCESS_KEY_ID instead.
    chain = [profile]
    while (source := profiles[chain[-1]].get("source_profile")) in profiles and source not in chain:
        chain.append(source)
    if any(_AWS_LOGINS & profiles[name].keys() for name in chain):
        _refuse(profile, "its login is cached below ~/.aws", "Use a profile with keys, or an instance role")
    if "AWS_SHARED_CREDENTIALS_FILE" in access or not stored.keys() & set(chain):
        return access
    if "role_arn" in own or not all(own.get(key) for key in _AWS_KEYS[:2]):
        remedy = "Set AWS_SHARED_CREDENTIALS_FILE to a file that all tasks may read, with only the profiles it needs"
        _refuse(profile, f"it needs {file}", remedy)
    kept = {name: value for name, value in access.items() if name not in (*AWS_IDENTITY, *_AWS_FILES)}
    region = access.get("AWS_REGION") or session.get_config_variable("region")
    resolved = {key.upper(): own.get(key) for key in _AWS_KEYS} | {"AWS_REGION": region}
    return kept | {name: value for name, value in resolved.items() if value}


def _refuse(profile: str, reason: str, remedy: str) -> NoReturn:
    raise SettingsError(
        f"tasks cannot use the AWS profile {profile!r} in sandboxes: {reason}, which they cannot read. {remedy}, or "
        "start the server with --isolation host"
    )
