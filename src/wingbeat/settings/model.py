"""The settings of `up`, `serve` and `controller`, and where each value came from. `fields` defines them.

From strong to weak: the command line, the environment (`WINGBEAT_<NAME>`), the YAML file (`--config`, otherwise
`wingbeat.yaml` in the data folder), the default.
"""

from __future__ import annotations

import difflib
import os
import re
import socket
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import msgspec
import yaml  # type: ignore[import-untyped]
from pydantic import PrivateAttr, ValidationError
from pydantic_settings import BaseSettings, EnvSettingsSource, PydanticBaseSettingsSource, SettingsConfigDict

from wingbeat.common.text import NotUtf8, read_text
from wingbeat.network.database_url import SCHEMES, check_url, masked
from wingbeat.scheduling.queues import ANY_KEY, Queue, Rate
from wingbeat.sdk.filesystem.roots import folder_of
from wingbeat.settings.fields import DEFAULTS, NAMES, REQUIRED, AllFields
from wingbeat.settings.fields import default_data_dir as default_data_dir
from wingbeat.settings.limits import RunLimit, parse_kueue, parse_rates, parse_run_limits, queue_warnings
from wingbeat.settings.quantities import describe_duration, parse_links, parse_queues
from wingbeat.settings.retired import RETIRED_NAMES, is_retired
from wingbeat.settings.settings_yaml import load_yaml, normalize
from wingbeat.settings.slurm import JOB_RECORDS, parse_table, slurm_defaults
from wingbeat.settings.slurm_yaml import MisreadLines

if TYPE_CHECKING:
    from wingbeat.plugins.container.engines import Choice
    from wingbeat.plugins.pod import PodSettings
    from wingbeat.settings.flyte import Imported

ENV_PREFIX = "WINGBEAT_"
CONFIG_NAME = "wingbeat.yaml"
_FOR_SLURM = "default for Slurm"
_NOT_A_DATABASE = re.compile(
    r"(?!postgres(ql)?://|sqlite:///|\.{0,2}/)(.*://|[^/]*:.*@|(.* )?(password|dbname|host)=)", re.S
)
"""A mistyped URL or a libpq connection string, which would otherwise become the name of an SQLite file."""
_SERVICE_LINK = re.compile(r"^\w+(_SERVICE_(HOST|PORT)\w*=|_PORT_\d+_\w+=|_PORT=(tcp|udp|sctp)://)")
"""What Kubernetes sets in a pod for each Service of its namespace."""
_PROTECTIONS = {
    "OIDC_ISSUER": r"OIDC|OPENID|OAUTH2?|SSO",
    "TLS": r"M?TLS|SSL|HTTPS|CERTS?|CERTIFICATES?",
    "ISOLATION": r"ISOLAT[A-Z]+|(?<!CODE_)SANDBOX[A-Z]*",  # `flyte.sandbox` tasks have WINGBEAT_CODE_SANDBOX.
    "AUTH": r"AUTH[NZ]?|AUTHENTI[A-Z]+|AUTHORI[A-Z]+|LOGINS?|PASSWORDS?|RBAC|SECURE|SECURITY",
}
"""Settings that protect a server, each with the words in the names that users may guess for it."""


class SettingsError(Exception):
    """A value that cannot be used: says which setting, where it was set, and what would be right."""


class Settings(AllFields, BaseSettings):
    """All settings. Make it with `load_settings`."""

    model_config = SettingsConfigDict(env_prefix=ENV_PREFIX, extra="forbid", frozen=True, env_ignore_empty=True)

    _origins: dict[str, str] = PrivateAttr(default_factory=dict)
    _ignored: list[str] = PrivateAttr(default_factory=list)
    _load_warnings: list[str] = PrivateAttr(default_factory=list)
    _config_file: Path | None = PrivateAttr(default=None)

    @classmethod
    def settings_customise_sources(
        cls,
        settings_cls: type[BaseSettings],
        init_settings: PydanticBaseSettingsSource,
        env_settings: PydanticBaseSettingsSource,
        dotenv_settings: PydanticBaseSettingsSource,
        file_secret_settings: PydanticBaseSettingsSource,
    ) -> tuple[PydanticBaseSettingsSource, ...]:
        return (init_settings,)  # `load_settings` merges the sources: it has to know which of them won

    @property
    def origins(self) -> dict[str, str]:
        """For each setting where its value came from, in words."""
        return {name: self._origins.get(name, "default") for name in type(self).model_fields}

    @property
    def ignored(self) -> list[str]:
        """Keys of the settings file that only other commands use."""
        return self._ignored

    def warnings(self) -> Iterator[str]:
        """What is valid, but probably not what was meant."""
        yield from self._load_warnings
        if self.ignored:
            yield f"ignoring settings that only other commands use: {', '.join(self.ignored)}"
        if (self.pods or self.flyte_config) and self.imported.ignored:
            yield self.imported.report
        for name in ("queues", "queue_rates", "run_limits"):
            queues = Counter(item.partition("=")[0].strip() for item in getattr(self, name))
            yield from (f"{name} has {queue!r} {n} times; the last counts" for queue, n in queues.items() if n > 1)
        limits: dict[str, Mapping[str, object]] = {
            "queues": {name: limit for name, (limit, _) in parse_queues(self.queues).items()},
            "queue_rates": parse_rates(self.queue_rates),
            "run_limits": {name: limit.runs for name, limit in self.run_limits_by_queue.items()},
        }
        yield from queue_warnings(self.queue_settings, limits)
        if urlsplit(self.links_url).netloc == "localhost:8090":
            yield "for localhost:8090, the SDK prints links with port 8080; use 127.0.0.1 or another port in public_url"

    @cached_property
    def identity(self) -> str:
        """This replica's name in the leader lease. Empty without leader election."""
        return f"{os.environ.get('POD_NAME') or socket.gethostname()}_{os.getpid()}" if self.lease else ""

    @cached_property
    def imported(self) -> Imported:
        """The contents of `flyte_config` and `pods`. Raises SettingsError."""
        return _import(self.flyte_config, self.pods)

    @cached_property
    def pod_file(self) -> PodSettings:
        """Raises SettingsError."""
        return self.imported.pods

    @property
    def pod_settings(self) -> PodSettings:
        passed = {name: os.environ.get(own, "") for name, own in self.pod_file.default_env_vars_from_env.items()}
        pull = {self.registry.rpartition("://")[2]: self.registry_secret} if self.registry_secret else {}
        return msgspec.structs.replace(
            self.pod_file,
            image_pull_secrets=pull | self.pod_file.image_pull_secrets,
            default_env_vars=self.pod_file.default_env_vars | passed,
            secrets_webhook=self.pod_file.secrets_webhook or self.webhook_port > 0,
            disable_inject_owner_references=self.pod_file.disable_inject_owner_references or self.database_actions,
        )

    @property
    def data_url(self) -> str:
        host = urlsplit(self.endpoint).hostname or ""
        return self.data_endpoint or f"http://{f'[{host}]' if ':' in host else host}:{self.data_port}"

    @property
    def config_file(self) -> Path | None:
        """The settings file, if one was named."""
        return self._config_file

    @property
    def client_url(self) -> str:
        """Where users reach a server with `auth`."""
        if self.public_url or self.endpoint:
            return self.public_url or f"https://{urlsplit(self.endpoint).netloc}"
        host = socket.gethostname().lower() if self.host in ("", "0.0.0.0", "::") else self.host
        return f"https://{f'[{host}]' if ':' in host else host}:{self.port}"

    @property
    def links_url(self) -> str:
        """The base of links for people; empty if they use the same endpoint as tasks."""
        return self.client_url if self.auth else self.public_url

    def advertised_hosts(self, endpoint: str) -> tuple[str, ...]:
        """Each `HOST` or `HOST:PORT` at which clients or, with `endpoint`, tasks are told to reach this server."""
        urls = endpoint, self.links_url, self.data_endpoint
        return *(urlsplit(url).netloc for url in urls if url), *self.allow_host, *filter(None, [self.slurm_address])

    @property
    def tls_files(self) -> list[Path]:
        """The given certificate and key."""
        given = () if self.tls in ("", "local", "proxy") else (self.tls, self.tls_key)
        return [Path(path).expanduser() for path in given if path]

    def check_auth_not_forgotten(self) -> None:
        """Raises SettingsError if a restart without the flag would silently open a shared server."""
        if self.slurm_folder is None and any(self.data_dir.glob(JOB_RECORDS)):
            raise SettingsError(f"{self.data_dir} has Slurm jobs; set slurm_folder until their runs have ended")
        if "auth" not in self.model_fields_set and (self.data_dir / "auth").is_dir():
            raise SettingsError(
                f"{self.data_dir} has been served with authentication; pass --auth or --no-auth, or set `auth` in "
                f"{CONFIG_NAME}"
            )

    @property
    def container_engine(self) -> Choice:
        return "apptainer" if (self.containers, self.images) == ("auto", "apptainer") else self.containers

    def check_slurm(self) -> None:
        """Raises SettingsError for settings that cannot work with Slurm, or without it."""
        if self.slurm_folder is None:
            if given := sorted(
                name for name in self.model_fields_set if name.startswith("slurm_") and getattr(self, name)
            ):
                raise SettingsError(f"{given[0]} needs slurm_folder, a folder that all nodes share")
            return
        if "$" in str(self.slurm_folder):
            raise SettingsError(
                f"slurm_folder is {self.slurm_folder}; variables are not expanded, so write the path or ~"
            )
        if (self.data_dir / "storage" / "runs").is_dir() and self.origins["storage"].startswith("default"):
            raise SettingsError(
                f"earlier runs have their data in {self.data_dir / 'storage'}, but jobs need a shared folder; use "
                "a new data_dir for Slurm, or set `storage` to that path if the nodes can see it"
            )
        queues, default = parse_table(self.slurm_queues), self.slurm_default_queue
        if default and default not in queues:
            raise SettingsError(
                f"slurm_default_queue is {default!r}, but slurm_queues has {', '.join(queues) or 'none'}"
            )
        for name, values, reason in (
            ("auth", [True], "other users share the nodes"),
            ("isolation", ["host"], "jobs do not run in sandboxes"),
            ("images", ["environments", "apptainer"], "the nodes cannot use this machine's container images"),
        ):
            if getattr(self, name) not in values:
                raise SettingsError(f"{name} (from {self.origins[name]}) cannot be changed with Slurm: {reason}")

    @property
    def why_one_person(self) -> str:
        """Why no second person may run code, and how to allow it; empty if one may."""
        if self.origins["isolation"] != _FOR_SLURM:
            return ""
        return (
            "Slurm jobs have the server user's whole account and the data of all projects. To trust others with "
            f"that, set `isolation: host` in {CONFIG_NAME} and restart the server"
        )

    def check_auth(self) -> None:
        """Raises SettingsError for combinations that would be less secure than they look."""
        if (self.tls or self.tls_key) and not self.auth:
            raise SettingsError("--tls and --tls-key need --auth")
        if self.tls_key and not self.tls_files:
            raise SettingsError("--tls-key needs the certificate too: --tls FILE")
        if self.tls == "proxy" and not self.public_url:
            raise SettingsError("--tls proxy needs the address of the proxy: --public-url https://HOST")
        sso = ("oidc_issuer", "oidc_client_id", "oidc_roles")
        missing = [flag(name) for name in ("auth", *sso) if not getattr(self, name)]
        if missing and any(getattr(self, name) for name in sso):
            raise SettingsError(f"single sign-on also needs {' and '.join(missing)}")
        if self.oidc_issuer and self.why_one_person:
            raise SettingsError(f"single sign-on would let others run code. {self.why_one_person}")
        if (issuer := urlsplit(self.oidc_issuer)).scheme == "http" and issuer.hostname not in (
            "localhost",
            "127.0.0.1",
        ):
            raise SettingsError(f"--oidc-issuer must start with https://, but it is {self.oidc_issuer}")
        for name in ("public_url", "data_endpoint"):
            if self.auth and (url := getattr(self, name)) and not url.startswith("https://"):
                raise SettingsError(f"with --auth, {flag(name)} must start with https://, but it is {url}")
        if self.auth and urlsplit(self.public_url).path:
            raise SettingsError(
                f"--public-url {self.public_url} has a path, but logins and the web UI work only at the root; give the "
                "server a host name or port of its own"
            )

    @property
    def uses_postgresql(self) -> bool:
        return self.database.startswith(("postgresql://", "postgres://"))

    @property
    def database_location(self) -> str:
        return self.database or str(self.data_dir / "wingbeat.db")

    @property
    def plugins_by_type(self) -> dict[str, str]:
        return dict(pair.split("=") for pair in self.plugin_for)

    @property
    def limits_by_queue(self) -> dict[str, tuple[int, int]]:
        """Of each queue the limit and the priority."""
        return {name: (queue.limit, queue.priority) for name, queue in self.queue_settings.items()}

    @property
    def queue_settings(self) -> dict[str, Queue]:
        """Of every queue that a setting names."""
        limits, rates = parse_queues(self.queues), {name: Rate(*x) for name, x in parse_rates(self.queue_rates).items()}
        names = *self.run_limits_by_queue, *parse_kueue(self.kueue), *parse_table(self.slurm_queues), *rates, *limits
        return {
            name: Queue(
                *limits.get(name, (0, 0)),
                key_limit=limits.get(name + ANY_KEY, (0, 0))[0],
                rate=rates.get(name),
                key_rate=rates.get(name + ANY_KEY),
            )
            for name in (each.removesuffix(ANY_KEY) for each in names)
        }

    @property
    def run_limits_by_queue(self) -> dict[str, RunLimit]:
        return parse_run_limits(self.run_limits)

    @property
    def overlap_by_queue(self) -> dict[str, str]:
        return {queue: each.overlap for queue, each in self.run_limits_by_queue.items()}

    @property
    def links_by_name(self) -> dict[str, str]:
        return parse_links(self.log_links)

    @property
    def storage_uri(self) -> str:
        return self.storage or str(self.data_dir / "storage")

    @property
    def storage_folder(self) -> Path | None:
        """Absolute; None for a bucket."""
        return folder_of(self.storage_uri)

    @property
    def images_folder(self) -> Path:
        return (self.slurm_folder or self.data_dir) / "images"

    @property
    def retention(self) -> str:
        """What the server deletes by itself, in words."""
        ages = {
            "finished runs": self.keep_runs,
            "run data": self.keep_data,
            "logs": self.keep_logs,
            "unused uploads": self.keep_uploads,
        }
        rules = [f"{what} after {describe_duration(age)}" for what, age in ages.items() if age is not None]
        return f"deletes {', '.join(rules)}" if rules else "finished runs are kept until you prune them"

    def shown(self) -> dict[str, Any]:
        """Values for people: plain types, passwords left out."""
        values = {name: getattr(self, name) for name in type(self).model_fields}
        values["database"] = masked(self.database) if self.uses_postgresql else self.database_location
        values["storage"] = _without_password(self.storage_uri)
        values["mail_server"] = _without_password(self.mail_server)
        # Who knows the whole address of a webhook may use it.
        values["deliveries"] = tuple(re.sub(r"(://[^/]+/).+", r"\1***", delivery) for delivery in self.deliveries)
        return {
            name: str(value) if isinstance(value, Path) else list(value) if isinstance(value, tuple) else value
            for name, value in values.items()
        }


def _import(flyte_config: Path | None, pods: Path | None) -> Imported:
    from wingbeat.settings.flyte import load

    try:
        return load(flyte_config, pods)
    except ValueError as error:
        raise SettingsError(str(error)) from None


def _without_password(url: str) -> str:
    url = re.sub(r"([?&]\w*(?:password|secret)=)[^&]*", r"\1***", url)
    password = urlsplit(url).password
    return url.replace(f":{password}@", ":***@") if password else url


def load_settings(
    flags: dict[str, Any] | None = None, config: Path | None = None, command: str = "up", *, partial: bool = False
) -> Settings:
    """The effective settings. `flags` are those of the command line (None is "not given"). With `partial`, required
    settings may be missing. Raises SettingsError."""
    layers: list[tuple[str, dict[str, Any]]] = []
    warnings = _check_variables()
    given = {name: value for name, value in (flags or {}).items() if value is not None and value != ()}
    layers.append(("command line", given))
    environment = EnvSettingsSource(Settings)()
    layers.append(("environment", {name: environment[name] for name in NAMES[command] if name in environment}))
    if config is None and (named := os.environ.get(f"{ENV_PREFIX}CONFIG")):
        config = Path(named)
    if config is not None:
        layers.append((str(config), _read_yaml(config.expanduser(), must_exist=True)))
    elif command == "up" or any("data_dir" in values for _, values in layers):
        folder = next((values["data_dir"] for _, values in layers if "data_dir" in values), default_data_dir())
        path = Path(folder).expanduser().resolve() / CONFIG_NAME
        values = _read_yaml(path, must_exist=False)
        if "data_dir" in values:
            raise SettingsError(
                f"{path} is in the data folder, so it cannot set that folder's location: remove `data_dir` from it"
            )
        layers.append((str(path), values))

    layers = [(origin, _without_retired(origin, values, warnings)) for origin, values in layers]
    ignored = [name for name in layers[-1][1] if name not in NAMES[command]]
    flyte = next((values["flyte_config"] for _, values in layers if "flyte_config" in values), None)
    if flyte and "flyte_config" in NAMES[command]:
        layers.append((str(flyte), _import(Path(str(flyte)), None).settings))
    shared = next((values["slurm_folder"] for _, values in layers if "slurm_folder" in values), None)
    if shared and "slurm_folder" in NAMES[command]:
        layers.append((_FOR_SLURM, slurm_defaults(shared)))
    layers.append(("default", DEFAULTS.get(command, {})))
    merged: dict[str, Any] = {}
    origins: dict[str, str] = {}
    for origin, values in layers:
        for name, value in values.items():
            if name not in merged and name not in ignored:
                merged[name], origins[name] = value, _origin(origin, name)
    if file := merged.get("database_file"):
        merged["database"], origins["database"] = _read_url(Path(str(file)), origins["database_file"]), str(file)
    settings = validated(merged, origins)
    if command == "up" and settings.auth and "isolation" not in merged:
        settings, origins["isolation"] = settings.model_copy(update={"isolation": "sandbox"}), "default with auth"
    if not partial and (missing := [name for name in REQUIRED.get(command, ()) if not merged.get(name)]):
        raise SettingsError(f"set {', '.join(map(flag, missing))}, as an option, a variable or in the --config file")
    if settings.require_postgresql and not settings.uses_postgresql:
        raise SettingsError(
            f"database (from {origins.get('database', 'default')}) is empty or not a postgresql:// URL, and "
            "require_postgresql is set. With the Helm chart, correct `url` in the Secret named by `databaseSecret`"
        )
    settings._origins.update(origins)
    settings._ignored.extend(ignored)
    settings._load_warnings.extend(warnings)
    settings._config_file = config and config.expanduser()
    return settings


def _check_variables() -> list[str]:
    """Warnings for retired settings. Raises SettingsError for a misspelt one; other variables share the prefix."""
    warnings = []
    names = [name.upper() for name in (*Settings.model_fields, "config")]
    for variable, value in os.environ.items():
        name = variable.removeprefix(ENV_PREFIX).upper()
        if not variable.startswith(ENV_PREFIX) or name in names or _SERVICE_LINK.search(f"{variable}={value}"):
            continue
        if name.lower() in RETIRED_NAMES:
            warnings.append(f"ignoring {variable}: this setting no longer exists")
        elif value and (meant := _meant_by(name, names)):
            raise SettingsError(f"{variable} is not a setting; did you mean {ENV_PREFIX}{meant}? Correct or unset it")
    return warnings


def _meant_by(name: str, settings: list[str]) -> str:
    """The setting that an unknown name misspells or paraphrases; empty if there is none."""
    near = difflib.get_close_matches(name, settings, 1, cutoff=0.75)  # One slip in four letters
    guessed = [setting for setting, words in _PROTECTIONS.items() if re.search(f"(^|_)({words})(_|$)", name)]
    return next(iter(near + guessed), "")


def _without_retired(layer: str, values: dict[str, Any], warnings: list[str]) -> dict[str, Any]:
    kept = {}
    for name, value in values.items():
        if not is_retired(name, value):
            kept[name] = value
        elif name in RETIRED_NAMES:
            warnings.append(f"ignoring {name} (from {_origin(layer, name)}): this setting no longer exists")
        else:
            warnings.append(f"ignoring {name} (from {_origin(layer, name)}): leave it out to get the default")
    return kept


def _read_url(file: Path, origin: str) -> str:
    try:
        url = file.read_text(errors="replace").strip()
    except OSError as error:
        raise SettingsError(f"database_file (from {origin}): cannot read {file}: {error.strerror}") from None
    if not url.startswith(("postgresql://", "postgres://")):
        raise SettingsError(
            f"database_file (from {origin}): {file} must contain a postgresql:// URL. With the Helm chart, correct "
            "`url` in the Secret named by `databaseSecret`"
        )
    return url


def validated(values: dict[str, Any], origins: dict[str, str]) -> Settings:
    """`origins` says where each value was set. Retired values are skipped. Raises SettingsError."""
    normal = {}
    for name, value in values.items():
        if is_retired(name, value):
            continue
        field = Settings.model_fields.get(name)
        try:
            normal[name] = normalize(name, field, value) if field else value
        except ValueError as error:
            raise SettingsError(f"{name} (from {origins[name]}): {error}") from None
    if _NOT_A_DATABASE.match(str(normal.get("database", ""))):  # It may hold a password, so it is not shown.
        raise SettingsError(
            f"database (from {origins['database']}): expected postgresql://USER:PASSWORD@HOST/NAME, or the path of an "
            "SQLite file"
        )
    if (database := str(normal.get("database", ""))).startswith(SCHEMES):
        try:
            check_url(database)
        except ValueError as error:
            raise SettingsError(f"database (from {origins['database']}): {error}") from None
    try:
        return Settings(**normal)
    except ValidationError as error:
        raise SettingsError("; ".join(_explain(item, origins) for item in error.errors())) from None


def find_data_dir(given: str | Path | None = None, config: Path | None = None) -> Path:
    """The data folder that `load_settings` selects, whatever is wrong with other settings. Raises SettingsError."""
    folder = given or EnvSettingsSource(Settings)().get("data_dir")
    if not folder and (named := config or os.environ.get(f"{ENV_PREFIX}CONFIG")):
        values = _read_yaml(Path(named).expanduser(), must_exist=True, only="data_dir")
        folder = values.get("data_dir", default_data_dir())
        if not isinstance(folder, str | Path):
            raise SettingsError(f"data_dir (from {named}) is not a path; correct it, or pass --data-dir")
        folder = Path(folder)
    return Path(folder or default_data_dir()).expanduser().resolve()


def _origin(layer: str, name: str) -> str:
    if layer == "environment":
        return f"{ENV_PREFIX}{name.upper()}"
    return flag(name) if layer == "command line" else layer


def flag(name: str) -> str:
    """The command line option of a setting."""
    return "--" + name.replace("_", "-")


def _explain(item: Any, origins: dict[str, str]) -> str:
    name = str(item["loc"][0]) if item["loc"] else ""
    message = str(item["msg"]).removeprefix("Value error, ").partition(" for <class")[0]
    return f"{name} (from {origins.get(name, 'default')}): {message[:1].lower()}{message[1:]}"


def _read_yaml(path: Path, *, must_exist: bool, only: str = "") -> dict[str, Any]:
    try:
        text = read_text(path)
    except FileNotFoundError:
        if must_exist:
            raise SettingsError(f"the configuration file {path} does not exist") from None
        return {}
    except NotADirectoryError:
        return {}
    except PermissionError:
        if not must_exist and not os.access(path.parent, os.X_OK):
            return {}  # a data folder of somebody else: who opens the folder says so better
        raise SettingsError(f"the configuration file {path} cannot be read: permission denied") from None
    except NotUtf8 as error:
        raise SettingsError(f"the configuration file {error}") from None
    except OSError as error:
        raise SettingsError(f"the configuration file {path} cannot be read: {error}") from None
    try:
        values = load_yaml(text, only)
    except MisreadLines as error:
        raise SettingsError(f"{path}: {error}") from None
    except yaml.YAMLError as error:
        raise SettingsError(f"{path} is not valid YAML: {' '.join(str(error).split())}") from None
    if values is None:
        return {}
    if not isinstance(values, dict):
        raise SettingsError(f"{path} must consist of `setting: value` lines")
    for name in values:
        if name not in Settings.model_fields and name not in RETIRED_NAMES:
            near = difflib.get_close_matches(str(name), list(Settings.model_fields), 1)
            hint = f"; did you mean `{near[0]}`?" if near else "; `wingbeat config` lists all of them"
            raise SettingsError(f"{path}: unknown setting `{name}`{hint}")
    return values
