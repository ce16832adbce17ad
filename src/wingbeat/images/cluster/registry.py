"""Where built images go. The registry is the only record of them, so one that was deleted there is built again."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import json
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import httpx

from wingbeat.images.recipe import digest_of

TIMEOUT = 10.0
_MANIFESTS = "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
_INDEXES = "application/vnd.oci.image.index.v1+json, application/vnd.docker.distribution.manifest.list.v2+json"
_LOOPBACK = re.compile(r"(localhost|127\.0\.0\.1)(:\d+)?")
_COMPONENT = re.compile(r"[a-z0-9]+((\.|_|-+)[a-z0-9]+)*")
_HUB, _HUB_API = "docker.io", "registry-1.docker.io"
_HUB_SITE = "https://hub.docker.com/v2"
Logins = dict[str, dict[str, str]]
"""The `auths` of a Docker configuration."""


class RegistryError(Exception):
    def __init__(self, message: str, *, permanent: bool = False) -> None:
        super().__init__(message)
        self.permanent = permanent


def _canonical(name: str) -> str:
    """The host or repository, with one of Docker Hub's three host names."""
    return re.sub(r"^(index|registry-1)\.docker\.io(?=/|$)", _HUB, name)


def parse_logins(config: bytes) -> Logins:
    """By host or repository, each with `auth`, as Buildah needs them. Empty if it is not a Docker configuration."""
    logins = {}
    try:
        for key, login in json.loads(config)["auths"].items():
            name = httpx.URL(key).netloc.decode() if "://" in key else key.rstrip("/")
            pair = f"{login['username']}:{login.get('password', '')}" if "username" in login else ""
            if auth := str(login.get("auth") or base64.b64encode(pair.encode()).decode()):
                logins[_canonical(name)] = {"auth": auth}
    except (ValueError, LookupError, TypeError, AttributeError, httpx.InvalidURL):
        return {}
    return logins


class Registry:
    """`address` is HOST/PATH, after `http://` for a registry without TLS. `config` reads its Docker configuration."""

    def __init__(self, address: str, config: Callable[[], Awaitable[bytes]]) -> None:
        self.insecure = address.startswith("http://")
        self.prefix = address.rpartition("://")[2]
        self.host = self.prefix.partition("/")[0]
        self._config = config

    def target(self, name: str, project: str) -> str:
        """The tag for the SDK's image `name`. A registry that the name may start with is replaced."""
        name = name.rpartition("/")[2]
        if not _COMPONENT.fullmatch(project):
            project = f"project__{hashlib.sha256(project.encode()).hexdigest()[:10]}"
        readable = re.sub(r"[^A-Za-z0-9]+", "-", name.partition(":")[0]).strip("-")[:60] or "image"
        return f"{self.prefix}/{project}:{readable}-{digest_of([name])}"

    async def logins(self) -> Logins:
        """Our own is also under `prefix`, where a user's login for the same host does not replace it."""
        logins, prefix = parse_logins(await self._config()), _canonical(self.prefix)
        own = max((key for key in logins if f"{prefix}/".startswith(f"{key}/")), key=len, default="")
        return logins | ({self.prefix: logins[own]} if own else {})

    async def find(self, target: str) -> str:
        """The image's reference by digest, or an empty string. Raises RegistryError."""
        repository, _, tag = target.rpartition(":")
        path = repository.partition("/")[2]
        on_hub = _canonical(self.host) == _HUB
        if on_hub and path.count("/") != 1:
            message = f"Docker Hub cannot have the repository {path}: set `registry` to {_HUB}/ACCOUNT"
            raise RegistryError(message, permanent=True)
        api = _HUB_API if on_hub else self.host
        url = f"{'http' if self.insecure else 'https'}://{api}/v2/{path}/manifests/{tag}"
        login, headers = (await self.logins()).get(self.prefix), {"accept": _MANIFESTS}
        async with self._session(url, repository) as http:
            response = await http.get(url, headers=headers)
            if response.status_code == 401:
                # Some registries refuse a token for only pulling from a repository that does not exist yet.
                headers |= await _authorize(http, response, f"repository:{path}:pull,push", login)
                response = await http.get(url, headers=headers)
            if response.status_code == 404:
                return ""
            response.raise_for_status()
        if _json(response).get("schemaVersion") != 2:
            kind = response.headers.get("content-type", "something").partition(";")[0]
            message = f"{url} answered with {kind} instead of a manifest: check `registry`, and any proxy on the way"
            raise RegistryError(message, permanent=True)
        return f"{repository}@sha256:{hashlib.sha256(response.content).hexdigest()}"

    async def check_private(self, target: str) -> None:
        """Raises RegistryError if a push would publish the image. Docker Hub creates public repositories by default."""
        if _canonical(self.host) != _HUB:
            return
        repository = target.rpartition(":")[0]
        account, _, name = repository.partition("/")[2].partition("/")
        url = f"{_HUB_SITE}/namespaces/{account}/repositories/{name}"
        login = (await self.logins()).get(self.prefix, {})
        async with self._session(url, repository) as http:
            user, _, password = base64.b64decode(login.get("auth", "")).decode().partition(":")
            issued = await http.post(f"{_HUB_SITE}/auth/token", json={"identifier": user, "secret": password})
            token = _json(issued.raise_for_status())["access_token"]
            response = await http.get(url, headers={"authorization": f"Bearer {token}"})
            if response.status_code == 404 or not _json(response.raise_for_status())["is_private"]:
                raise RegistryError(
                    f"Docker Hub has no private repository {account}/{name}, so a push could publish the project's "
                    "code: create it as a private one, or make it private",
                    permanent=True,
                )

    @contextlib.asynccontextmanager
    async def _session(self, url: str, repository: str) -> AsyncIterator[httpx.AsyncClient]:
        """Turns the errors of a query for `url` into RegistryError."""
        try:
            async with httpx.AsyncClient(timeout=TIMEOUT, follow_redirects=True) as http:
                yield http
        except httpx.HTTPStatusError as error:
            status = error.response.status_code
            check = f"check that `registrySecret` has a login for {repository}, and that its password has not expired"
            advice = check if status in (401, 403) else url
            message = f"the registry {self.host} answered with status {status}{_explanation(error.response)}: {advice}"
            raise RegistryError(message, permanent=status < 500 and status != 429) from error
        except (httpx.HTTPError, ValueError, LookupError) as error:
            raise RegistryError(f"cannot query the registry at {url}: {error!r}") from error


async def tag_digest(repository: str, tag: str, logins: Logins) -> str:
    """What a tag of any registry stands for. A login under the empty name is for all. Raises RegistryError."""
    host, _, path = _canonical(repository).partition("/")
    if not path or not (host == "localhost" or "." in host or ":" in host):
        host, path = _HUB, repository
    if host == _HUB and "/" not in path:
        path = f"library/{path}"
    login = logins.get(host) or logins.get("")
    address = f"{_HUB_API if host == _HUB else host}/v2/{path}/manifests/{tag}"
    headers = {"accept": f"{_INDEXES}, {_MANIFESTS}"}
    trusted = await asyncio.to_thread(ssl.create_default_context)  # The host's authorities, as for a pull.
    try:
        async with httpx.AsyncClient(timeout=TIMEOUT, follow_redirects=True, verify=trusted) as http:
            try:  # Docker Hub does not count HEAD as a pull.
                response = await http.head(url := f"https://{address}", headers=headers)
            except httpx.ConnectError:
                if not _LOOPBACK.fullmatch(host):
                    raise
                response = await http.head(url := f"http://{address}", headers=headers)
            if response.status_code == 401:
                headers |= await _authorize(http, response, f"repository:{path}:pull", login)
                response = await http.head(url, headers=headers)
            return str(response.raise_for_status().headers["docker-content-digest"])
    except (httpx.HTTPError, httpx.InvalidURL, LookupError) as error:
        raise RegistryError(f"cannot query the registry at {address}: {error!r}") from error


def _json(response: httpx.Response) -> dict[str, Any]:
    """Empty unless the body is a JSON object."""
    try:
        body = response.json()
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


def _explanation(response: httpx.Response) -> str:
    match _json(response):
        case {"errors": [{"message": str(message)}, *_]}:
            return f" ({message[:200]})"
    return ""


async def _authorize(http: httpx.AsyncClient, refusal: httpx.Response, scope: str, login: Any) -> dict[str, str]:
    """The header that answers a Basic or Bearer challenge."""
    challenge = refusal.headers.get("www-authenticate", "")
    basic = {"authorization": f"Basic {login['auth']}"} if login else {}
    if not challenge.lower().startswith("bearer "):
        return basic
    fields = dict(re.findall(r'(\w+)="([^"]*)"', challenge))
    query = {"service": fields.get("service", ""), "scope": scope}
    issued = _json((await http.get(fields["realm"], params=query, headers=basic)).raise_for_status())
    return {"authorization": f"Bearer {issued.get('token') or issued['access_token']}"}
