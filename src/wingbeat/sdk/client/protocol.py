"""What the server and the client plugin agree on. `wingbeat:///PATH` names PATH in the server's storage folder."""

from __future__ import annotations

from typing import Any

from connectrpc.method import IdempotencyLevel, MethodInfo
from google.protobuf.struct_pb2 import Struct
from google.protobuf.wrappers_pb2 import StringValue

from .uris import Rewriter

SCHEME = "wingbeat://"
STORAGE_HEADER = "wingbeat-storage"
"""Response header: the storage folder's inode number and URL-quoted path. A client checks whether it sees the same."""

SERVICE = "wingbeat.StorageService"
STAT, LIST = (
    MethodInfo(
        name=name, service_name=SERVICE, input=StringValue, output=Struct, idempotency_level=IdempotencyLevel.UNKNOWN
    )
    for name in ("Stat", "List")
)
"""Both take a path. Stat returns `size` and, for a file, a signed `url`. List maps a directory's names to sizes."""
DIRECTORY = -1
"""The size of a directory."""

RETURNS_URIS = frozenset(
    {"GetActionData", "CreateUploadLocation", "CreateArtifact", "GetArtifact", "ListArtifacts", "ListArtifactNames"}
)


def use_server_uris(method: str, request: Any, response: Any, storage: str) -> None:
    """Change a response for a client that cannot see the folder `storage`."""
    if method != "CreateUploadLocation":
        Rewriter(storage, SCHEME + storage, values_only=True).message(response)
    elif request.filename_root and response.native_url.startswith(f"{storage}/uploads/"):
        # The SDK would take the bare path of an uploaded data frame for a local one, and upload it again.
        response.native_url = SCHEME + response.native_url
