"""The program of the containers beside a raw container in a pod, which get this file through `bundle.py`."""

import sys

from .guards import install_or_refuse
from .runner import main
from .runtime.bucket_objects import FEATURE as OBJECTS
from .runtime.bucket_objects import NEEDS as OBJECT_NEEDS
from .runtime.bucket_objects import install as install_objects
from .runtime.bucket_proxy import install_in_pod
from .runtime.deferred import after_import


def _prepare_storage() -> None:
    install_in_pod()
    install_or_refuse(OBJECTS, OBJECT_NEEDS, install_objects)


if __name__ == "__main__":
    after_import("flyte", _prepare_storage)  # The uploader must block SIGTERM before it imports the SDK.
    del sys.path[0]
    main(sys.argv[1:])
