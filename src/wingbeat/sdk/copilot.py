"""The program of the containers beside a raw container in a pod, which get this file through `bundle.py`."""

import sys

from .runner import main
from .runtime.bucket_proxy import install_in_pod
from .runtime.deferred import after_import

if __name__ == "__main__":
    after_import("flyte.storage", install_in_pod)  # The uploader must block SIGTERM before it imports the SDK.
    del sys.path[0]
    main(sys.argv[1:])
