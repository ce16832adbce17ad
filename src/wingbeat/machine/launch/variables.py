"""The environment variables that the machine adds to those of a task or app."""

from __future__ import annotations

import os
import pwd
import sys
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from urllib.parse import urlsplit

from wingbeat.machine.system import host

PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
NO_PROXY = ("NO_PROXY", "no_proxy")
OPT_OUTS = ("DO_NOT_TRACK", "FLYTE_DISABLE_TELEMETRY", "FLYTE_DISABLE_SENTRY", "HF_HUB_DISABLE_TELEMETRY")
CERTIFICATES = (
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "AWS_CA_BUNDLE", "GIT_SSL_CAINFO"),
    *("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", "NODE_EXTRA_CA_CERTS", "PIP_CERT"),
)
NETWORK = (*PROXIES, *NO_PROXY, *CERTIFICATES, "UV_SYSTEM_CERTS", "UV_NATIVE_TLS")
LIBRARIES = ("LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "CUDA_HOME", "JAVA_HOME")
PASSED = (*NETWORK, *OPT_OUTS, *LIBRARIES, "CUDA_DEVICE_ORDER", "HF_HOME", "TORCH_HOME", "XDG_CACHE_HOME")
"""Describe the host, so they are passed from the server to tasks, apps and image builds. Nothing else is, unless
`pass_env` names it."""
CACHE_FOLDERS = {
    "XDG_CACHE_HOME": ".cache",
    "HF_HOME": ".cache/huggingface",
    "HF_HUB_CACHE": ".cache/huggingface/hub",
    "HUGGINGFACE_HUB_CACHE": ".cache/huggingface/hub",
    "HF_DATASETS_CACHE": ".cache/huggingface/datasets",
    "TORCH_HOME": ".cache/torch",
    "UV_CACHE_DIR": ".cache/uv",
    "PIP_CACHE_DIR": ".cache/pip",
}
"""Variables that move a cache, and where below HOME it is without them."""
THREADS = ("OMP_NUM_THREADS", "VECLIB_MAXIMUM_THREADS", "POLARS_MAX_THREADS", "RAYON_NUM_THREADS", "LOKY_MAX_CPU_COUNT")
"""OpenBLAS, MKL, NumExpr, Arrow and PyTorch follow OMP_NUM_THREADS. Setting their own variables as well would
override a task that sets only that one."""
FOR_CONTAINERS = (*PROXIES, *NO_PROXY, *OPT_OUTS, *THREADS)
"""Name no path of the host, so they also hold inside a container."""
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
if sys.platform == "darwin":
    DEFAULT_PATH = f"/opt/homebrew/bin:{DEFAULT_PATH}"
_OWN_ADDRESSES = ("_U_EP_OVERRIDE", "INTERNAL_APP_ENDPOINT_PATTERN")


def host_variables(patterns: Iterable[str] = ()) -> dict[str, str]:
    """The defaults of every launch. They may hold passwords, so they are never written to disk."""
    return {"LANG": host.UTF8_LOCALE, "PYTHONUNBUFFERED": "1", **matching((*PASSED, *patterns))}


def matching(patterns: Sequence[str]) -> dict[str, str]:
    """The server's variables with these names."""
    return {name: value for name, value in os.environ.items() if any(fnmatchcase(name, each) for each in patterns)}


def user_home() -> str:
    """HOME of launches outside sandboxes; empty if this user has none."""
    try:
        return pwd.getpwuid(os.getuid()).pw_dir
    except KeyError:
        return ""


def named_paths(variables: Mapping[str, str]) -> list[str]:
    """The certificates and libraries that passed variables name, which a sandbox must therefore show."""
    values = (variables.get(name, "") for name in (*CERTIFICATES, *LIBRARIES))
    return [path for value in values for path in value.split(":") if path.startswith("/") and path != "/"]


def merge(defaults: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """`own` over `defaults`. Proxy exceptions are combined, and always include the server."""
    # Most clients prefer the lower-case name, so the host's https_proxy would beat the task's HTTPS_PROXY.
    env = {name: value for name, value in defaults.items() if not (name in PROXIES and name.swapcase() in own)}
    env.update(own)
    if any(name in env for name in PROXIES) or any(name in defaults for name in NO_PROXY):
        hosts = [h.strip() for given in (defaults, own) for name in NO_PROXY for h in given.get(name, "").split(",")]
        hosts += [urlsplit(own.get(name, "")).hostname or "" for name in _OWN_ADDRESSES]
        if "*" in hosts:
            # Clients disagree on whether `*` works in a list, and whether it covers IP addresses.
            env = {name: value for name, value in env.items() if name not in PROXIES}
        env.update(dict.fromkeys(NO_PROXY, ",".join(dict.fromkeys(filter(None, hosts)))))
    return env
