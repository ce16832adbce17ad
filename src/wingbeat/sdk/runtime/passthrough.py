"""Lets `flyte.init_passthrough()` reach the server's endpoint for workloads, which is plain HTTP.

The SDK either insists on TLS or, with `insecure=True`, sends no credentials, so that the app would act as itself. Pods
get this file through `bundle.py`, as `python -c PROGRAM fserve ...`.
"""

from __future__ import annotations

import os
import re
import sys
from importlib import import_module
from typing import Any

from ..needs import unmet
from .bucket_proxy import install_in_pod as install_bucket_proxy
from .links import NEEDS as LINK_NEEDS
from .links import install as install_links

FEATURE = "apps acting as their caller"


def install() -> None:
    sdk: Any = import_module("flyte._initialize")
    original = sdk._initialize_client

    async def initialize_client(*args: Any, **options: Any) -> Any:
        own = os.environ.get("_U_EP_OVERRIDE", "")
        if options.get("auth_type") == "Passthrough" and options.get("endpoint") == own.replace("http://", "dns:///"):
            # Without the app's own token, a call that has lost its caller, as in a thread pool, is refused.
            options.update(endpoint=re.sub("/wbt_.*", "/wbc_none", own), insecure=False)
        return await original(*args, **options)

    sdk._initialize_client = initialize_client


if __name__ == "__main__":
    install_bucket_proxy()
    install()
    if not unmet(LINK_NEEDS):
        install_links()
    del sys.argv[0]
    import_module("flyte._bin.serve").main()
