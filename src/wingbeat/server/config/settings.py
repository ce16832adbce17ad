"""Every setting: its name, meaning, default, and where its value came from.

From strong to weak: the command line, the environment (`WINGBEAT_<NAME>`), the YAML file (`--config`, otherwise
`wingbeat.yaml` in the data folder), the default.
"""

from __future__ import annotations

import difflib
import importlib.util
import ipaddress
import os
import re
import shutil
import sys
from pathlib import Path
from typing import Annotated, Any, Literal
from urllib.parse import urlsplit

import yaml  # type: ignore[import-untyped]
from pydantic import BeforeValidator, Field, PrivateAttr, ValidationError, ValidationInfo, field_validator
from pydantic_settings import BaseSettings, NoDecode, PydanticBaseSettingsSource, SettingsConfigDict

from wingbeat.installation import extra_command
from wingbeat.server.config.quantities import (
    describe_duration,
    parse_addresses,
    parse_deliveries,
    parse_links,
    parse_mail_server,
    parse_queues,
    parse_seconds,
    parse_size,
    split_links,
)
from wingbeat.server.config.settings_yaml import load_yaml, normalize
from wingbeat.text import read_text

ENV_PREFIX = "WINGBEAT_"
CONFIG_NAME = "wingbeat.yaml"
DEFAULT_PORT = 7878
DEFAULT_APPS_PORT = 30081
"""That of Flyte's own local installation."""


class SettingsError(Exception):
    """A value that cannot be used: says which setting, where it was set, and what would be right."""


def _split(value: Any) -> Any:
    return tuple(part.strip() for part in value.split(",") if part.strip()) if isinstance(value, str) else value


Size = Annotated[int, BeforeValidator(parse_size), Field(ge=0)]
Seconds = Annotated[float, BeforeValidator(parse_seconds), Field(ge=0)]
Names = Annotated[tuple[str, ...], NoDecode, BeforeValidator(_split)]
Links = Annotated[tuple[str, ...], NoDecode, BeforeValidator(split_links)]


def default_data_dir() -> Path:
    base = os.environ.get("XDG_DATA_HOME", "")
    # The specification of these folders says to ignore relative paths.
    return (Path(base) if base.startswith("/") else Path.home() / ".local" / "share") / "wingbeat"


class Settings(BaseSettings):
    """All settings. Make it with `load_settings`."""

    model_config = SettingsConfigDict(env_prefix=ENV_PREFIX, extra="forbid", frozen=True, env_ignore_empty=True)

    host: str = Field("127.0.0.1", description="Address to listen on.")
    port: int | None = Field(
        None,
        ge=1,
        le=65535,
        description=f"Port to listen on. Default: the previous port, else {DEFAULT_PORT} or any free port.",
    )
    data_dir: Path = Field(default_factory=default_data_dir, description="Folder for all server state.")
    database: str = Field(
        "", description="A PostgreSQL URL, or the path of an SQLite file. Default: in the data folder."
    )
    storage: str = Field(
        "", description="Storage for task data: a folder or s3://bucket/prefix. Default: in the data folder."
    )
    python: Path = Field(
        default_factory=lambda: Path(sys.executable),
        description="Python interpreter for tasks. It must have `flyte` installed.",
    )
    cpus: float | None = Field(None, gt=0, description="CPUs that running tasks may use. Default: all.")
    memory: Size | None = Field(None, description="Memory that running tasks may use, e.g. 8GiB. Default: all of it.")
    gpus: int | None = Field(None, ge=0, description="GPUs that running tasks may use. Default: all.")
    startups: int | None = Field(None, ge=1, description="Maximum number of task processes starting at once.")
    queues: Names = Field(
        (),
        description="Named queues, each with a concurrency limit (0: unlimited) and an optional priority: "
        "NAME=LIMIT[:PRIORITY],... Higher priorities run first; actions without a queue have priority 0.",
    )
    mode: Literal["zygote", "spawn"] = Field(
        "zygote", description="Fork tasks from a warm process, or spawn a new interpreter for each."
    )
    memory_limits: Literal["auto", "cgroup", "watchdog", "off"] = Field(
        "auto", description="How a task's memory limit is enforced. auto: with cgroups where available."
    )
    containers: Literal["auto", "podman", "docker", "sandbox", "host"] = Field(
        "auto",
        description="Runtime for container tasks. auto: the first that works; host: run the command directly, without "
        "isolation.",
    )
    connectors: Names = Field(
        (), description="Addresses of connector servers, e.g. http://127.0.0.1:8000. Start one with the SDK's `c0`."
    )
    connector_jobs: int = Field(1000, ge=0, description="Maximum concurrent connector jobs per task type.")
    plugin_for: Names = Field(
        (), description="Plugin to use for a task type that several plugins handle: TYPE=PLUGIN,..."
    )
    preload: Names = Field(
        (), description="Modules to import in every zygote. They must not start threads. See also `auto_preload`."
    )
    auto_preload: bool = Field(
        True,
        description="Learn which libraries tasks and apps import, and fork later attempts from a process that has "
        "them loaded.",
    )
    pass_env: Names = Field(
        (),
        description="Extra environment variables of the server to pass to tasks and apps. `NAME` or a pattern such "
        "as `HF_*`.",
    )
    images: Literal["environments", "podman", "docker"] = Field(
        "environments",
        description="How images are built: as virtual environments on this machine, or as podman or docker images, "
        "with tasks running in containers.",
    )
    unknown_images: Literal["own", "refuse"] = Field(
        "own",
        description="What to do with a task whose image cannot be built here: run it in the server's own Python, or "
        "reject it.",
    )
    image_build_timeout: Seconds = Field(1800.0, gt=0, description="Timeout for an image build.")
    image_max_size: Size = Field(20 << 30, description="Maximum size of an environment built from an image.")
    image_ttl: Seconds = Field(
        30 * 86400.0,
        description="Remove environments unused for this long. They are rebuilt on demand.",
    )
    image_disk: Size = Field(
        100 << 30, description="Maximum total size of all environments. Above it, the least recently used are removed."
    )
    zygote_idle: Seconds = Field(600.0, description="Idle timeout of an environment's warm process.")
    log_level: Literal["debug", "info", "warning", "error"] = Field("info", description="Server log level.")
    log_format: Literal["auto", "text", "json"] = Field(
        "auto", description="Server log format. auto: text on a terminal, else JSON."
    )
    log_limit: Size = Field(64 << 20, description="Maximum log size kept per attempt.")
    log_links: Links = Field(
        (),
        description="Log links shown for every task attempt: NAME=URL,..., e.g. `Loki=https://loki.example/{{ "
        ".runName }}`. The monitoring guide lists the variables.",
    )
    deliveries: Links = Field(
        (),
        description="Named notification targets: NAME=URL,... A URL is a Slack-compatible webhook, a Teams Workflows "
        "webhook or `mailto:ADDRESS`.",
    )
    mail_server: str = Field(
        "",
        description="SMTP server for run notifications, e.g. smtp://USER:PASSWORD@mail.example.com:587. Default: none.",
    )
    mail_from: str = Field(
        "", description="Sender address of notification emails. Default: wingbeat at this machine's host name."
    )
    traces: str = Field(
        "",
        description="OTLP/HTTP endpoint for OpenTelemetry traces, e.g. http://127.0.0.1:4318. Requires the `tracing` "
        "extra.",
    )
    allow_remote: bool = Field(
        False, description="Accept remote clients. There is no authentication: any client can run code."
    )
    allow_other_users: bool = Field(False, description="Accept other users of this machine. They can run code as you.")
    allow_host: Names = Field((), description="Additional host names to accept in the Host header.")
    public_url: str = Field(
        "", description="External URL of this server, used in the links it sends. Default: the listen address."
    )
    project: str = Field("default", description="Project created at start-up and used as the clients' default.")
    domains: Names = Field(("development", "staging", "production"), description="Domains of every project.")
    catch_up: int = Field(
        1, ge=0, description="Missed runs per schedule to catch up on after downtime. The most recent ones are started."
    )
    apps_host: str = Field(
        "", description="Listen address for apps, e.g. 0.0.0.0 for remote access. Default: the server's."
    )
    apps_port: int | None = Field(
        None,
        ge=1,
        le=65535,
        description=f"Listen port for apps. Default: the previous port, else {DEFAULT_APPS_PORT} or any free port.",
    )
    apps_domain: str = Field(
        "localhost", description="Base domain for apps; each app gets a subdomain. Empty: path-based routing only."
    )
    apps_own_domains: Names = Field(
        ("any",),
        description="Domains that apps may use as `custom_domain`, including subdomains. Empty: none.",
    )
    apps_auth: Literal["auto", "on", "off"] = Field(
        "auto",
        description="Whether apps with `requires_auth` require an API key. auto: only if they are reachable from "
        "other machines.",
    )
    apps_certificate: str = Field(
        "",
        description="TLS certificate (PEM file) for apps. `local`: issue one from a local certificate authority.",
    )
    apps_certificate_key: str = Field(
        "", description="Private key of the TLS certificate, if it is in a separate file."
    )
    apps_trusted_proxies: Names = Field(
        (),
        description="IP addresses or CIDR ranges of reverse proxies in front of apps. Only their `X-Forwarded-*`, "
        "`Forwarded` and `X-Real-IP` headers reach apps.",
    )
    apps_workers: int | None = Field(
        None, ge=1, le=1024, description="Worker threads of Envoy, the proxy for apps. Default: one per usable CPU."
    )
    apps_namespace: str = Field("flyte", description="Namespace in the internal host names of apps.")
    gc_ttl: Seconds = Field(
        3600.0, description="Time until finished TaskActions are garbage-collected. Run history is kept."
    )
    gc_interval: Seconds = Field(60.0, description="Interval between garbage collections. 0: disabled.")
    gc_page: int = Field(200, ge=1, description="TaskActions deleted per garbage-collection batch.")
    keep_runs: Seconds | None = Field(
        None, description="Retention period of finished runs, with their data and logs, e.g. 30d. Default: forever."
    )
    keep_data: Seconds | None = Field(
        None,
        description="Retention period of the inputs, outputs and raw data of finished runs. Default: as long as the "
        "run.",
    )
    keep_logs: Seconds | None = Field(
        None, description="Retention period of the logs of finished runs. Default: as long as the run."
    )
    keep_uploads: Seconds | None = Field(
        None, description="Retention period of unused uploads (code bundles and files). Default: forever."
    )
    kill_grace: Seconds = Field(5.0, description="Grace period between SIGTERM and SIGKILL when a task is terminated.")
    max_system_failures: int = Field(3, ge=0, description="Consecutive system failures tolerated per action.")
    drain: Seconds = Field(60.0, description="How long the first Ctrl-C waits for running actions.")

    _origins: dict[str, str] = PrivateAttr(default_factory=dict)

    @field_validator("data_dir")
    @classmethod
    def _without_links(cls, path: Path) -> Path:
        return path.expanduser().resolve()

    @field_validator("python")
    @classmethod
    def _interpreter(cls, path: Path) -> Path:
        if path.name == str(path) and (found := shutil.which(path.name)):
            return Path(found)
        path = path.expanduser().absolute()
        # Not resolved: a virtual environment's Python is a link, and has to stay one.
        return path / "bin" / "python" if os.path.isdir(path) else path  # noqa: PTH112 (raises nothing)

    @field_validator("memory", "image_max_size", "image_disk", "log_limit")
    @classmethod
    def _unit_not_forgotten(cls, size: int | None, info: ValidationInfo) -> int | None:
        if size and size < (1000 if info.field_name == "log_limit" else 10**6):
            raise ValueError(f"{size} bytes is too small; add a unit, as in {size}MiB or {size}GiB")
        return size

    @field_validator("domains")
    @classmethod
    def _at_least_one(cls, domains: tuple[str, ...]) -> tuple[str, ...]:
        if not domains:
            raise ValueError("at least one domain is needed")
        return domains

    @field_validator("plugin_for")
    @classmethod
    def _pairs(cls, pairs: tuple[str, ...]) -> tuple[str, ...]:
        if not all(re.fullmatch(r"[^=]+=[^=]+", pair) for pair in pairs):
            raise ValueError("expected comma-separated pairs such as `spark=my-spark`")
        return pairs

    @field_validator("queues")
    @classmethod
    def _limits(cls, queues: tuple[str, ...]) -> tuple[str, ...]:
        parse_queues(queues)
        return queues

    @field_validator("log_links")
    @classmethod
    def _templates(cls, links: tuple[str, ...]) -> tuple[str, ...]:
        parse_links(links)
        return links

    @field_validator("deliveries")
    @classmethod
    def _places(cls, deliveries: tuple[str, ...]) -> tuple[str, ...]:
        parse_deliveries(deliveries)
        return deliveries

    @field_validator("mail_server")
    @classmethod
    def _mail_server(cls, url: str) -> str:
        return parse_mail_server(url)

    @field_validator("connectors")
    @classmethod
    def _addresses(cls, addresses: tuple[str, ...]) -> tuple[str, ...]:
        return parse_addresses(addresses)

    @field_validator("apps_domain")
    @classmethod
    def _host_name(cls, domain: str) -> str:
        domain = domain.strip(".").lower()
        if domain and not re.fullmatch(r"([a-z0-9]([-a-z0-9]*[a-z0-9])?\.)*[a-z0-9]([-a-z0-9]*[a-z0-9])?", domain):
            raise ValueError("expected a host name such as `localhost` or `apps.example.com`, without scheme and port")
        return domain

    @field_validator("apps_trusted_proxies")
    @classmethod
    def _networks(cls, networks: tuple[str, ...]) -> tuple[str, ...]:
        for network in networks:
            try:
                ipaddress.ip_network(network)
            except ValueError as error:
                raise ValueError(f"{error}; use IP addresses or ranges such as 127.0.0.1,10.0.0.0/8") from None
        return networks

    @field_validator("public_url")
    @classmethod
    def _url(cls, url: str) -> str:
        if url and not re.fullmatch(r"https?://[^\s/?#]+(/[^\s?#]*)?", url):
            raise ValueError("expected a URL such as https://wingbeat.example.com")
        return url.rstrip("/")

    @field_validator("traces")
    @classmethod
    def _collector(cls, url: str) -> str:
        if url and not re.fullmatch(r"https?://[^\s?#]+", url):
            raise ValueError("expected the URL of a collector, such as http://127.0.0.1:4318")
        try:
            if url and not importlib.util.find_spec("opentelemetry.exporter.otlp.proto.http"):
                raise ModuleNotFoundError
        except ModuleNotFoundError:
            raise ValueError(f"the tracing dependencies are not installed: {extra_command('tracing')}") from None
        return url

    @field_validator("apps_namespace")
    @classmethod
    def _label(cls, name: str) -> str:
        if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", name):
            raise ValueError("use at most 63 lowercase letters, digits and `-`")
        return name

    @field_validator("project")
    @classmethod
    def _name(cls, name: str) -> str:
        if not re.fullmatch(r"[A-Za-z0-9][-_.A-Za-z0-9]{0,62}", name):
            raise ValueError("use at most 63 letters, digits, `-`, `_` and `.`, starting with a letter or digit")
        return name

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
    def database_location(self) -> str:
        return self.database or str(self.data_dir / "wingbeat.db")

    @property
    def plugins_by_type(self) -> dict[str, str]:
        return dict(pair.split("=") for pair in self.plugin_for)

    @property
    def limits_by_queue(self) -> dict[str, tuple[int, int]]:
        """Of each queue the limit and the priority."""
        return parse_queues(self.queues)

    @property
    def links_by_name(self) -> dict[str, str]:
        return parse_links(self.log_links)

    @property
    def storage_uri(self) -> str:
        return self.storage or str(self.data_dir / "storage")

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
        values["database"] = _without_password(self.database_location)
        values["storage"] = _without_password(self.storage_uri)
        values["mail_server"] = _without_password(self.mail_server)
        # Who knows the whole address of a webhook may use it.
        values["deliveries"] = tuple(re.sub(r"(://[^/]+/).+", r"\1***", delivery) for delivery in self.deliveries)
        return {
            name: str(value) if isinstance(value, Path) else list(value) if isinstance(value, tuple) else value
            for name, value in values.items()
        }


def _without_password(url: str) -> str:
    url = re.sub(r"([?&]\w*(?:password|secret)=)[^&]*", r"\1***", url)
    password = urlsplit(url).password
    return url.replace(f":{password}@", ":***@") if password else url


def load_settings(flags: dict[str, Any] | None = None, config: Path | None = None) -> Settings:
    """The effective settings. `flags` are those of the command line (None is "not given"). Raises SettingsError."""
    from pydantic_settings import EnvSettingsSource

    layers: list[tuple[str, dict[str, Any]]] = []
    given = {name: value for name, value in (flags or {}).items() if value is not None and value != ()}
    layers.append(("command line", given))
    environment = EnvSettingsSource(Settings)()
    layers.append(("environment", {name: environment[name] for name in Settings.model_fields if name in environment}))
    if config is None and (named := os.environ.get(f"{ENV_PREFIX}CONFIG")):
        config = Path(named)
    if config is not None:
        layers.append((str(config), _read_yaml(config.expanduser(), must_exist=True)))
    else:
        folder = next((values["data_dir"] for _, values in layers if "data_dir" in values), default_data_dir())
        path = Path(folder).expanduser().resolve() / CONFIG_NAME
        values = _read_yaml(path, must_exist=False)
        if "data_dir" in values:
            raise SettingsError(
                f"{path} is in the data folder, so it cannot set that folder's location: remove `data_dir` from it"
            )
        layers.append((str(path), values))

    merged: dict[str, Any] = {}
    origins: dict[str, str] = {}
    for origin, values in layers:
        for name, value in values.items():
            if name not in merged:
                origins[name] = _origin(origin, name)
                field = Settings.model_fields.get(name)
                try:
                    merged[name] = normalize(name, field, value) if field else value
                except ValueError as error:
                    raise SettingsError(f"{name} (from {origins[name]}): {error}") from None
    try:
        settings = Settings(**merged)
    except ValidationError as error:
        raise SettingsError("; ".join(_explain(item, origins) for item in error.errors())) from None
    settings._origins.update(origins)
    return settings


def find_data_dir(given: str | Path | None = None, config: Path | None = None) -> Path:
    """The data folder that `load_settings` selects, whatever is wrong with other settings. Raises SettingsError."""
    from pydantic_settings import EnvSettingsSource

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
    message = str(item["msg"]).removeprefix("Value error, ")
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
    except UnicodeDecodeError:
        raise SettingsError(f"the configuration file {path} is not UTF-8 or UTF-16; save it as UTF-8") from None
    except OSError as error:
        raise SettingsError(f"the configuration file {path} cannot be read: {error}") from None
    try:
        values = load_yaml(text, only)
    except yaml.YAMLError as error:
        raise SettingsError(f"{path} is not valid YAML: {' '.join(str(error).split())}") from None
    if values is None:
        return {}
    if not isinstance(values, dict):
        raise SettingsError(f"{path} must consist of `setting: value` lines")
    for name in values:
        if name not in Settings.model_fields:
            near = difflib.get_close_matches(str(name), list(Settings.model_fields), 1)
            hint = f"; did you mean `{near[0]}`?" if near else "; `wingbeat config` lists all of them"
            raise SettingsError(f"{path}: unknown setting `{name}`{hint}")
    return values
