"""The caller's identity. Without authentication, that is the user who owns the server."""

from __future__ import annotations

import getpass
import os
from typing import Any

from flyteidl2.auth.identity_connect import IdentityService
from flyteidl2.auth.identity_pb2 import UserInfoResponse

from wingbeat.auth import caller_name


def process_user() -> str:
    """The name of the user who owns this process; its uid where it has none."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid()) if hasattr(os, "getuid") else "user"


class IdentityApi(IdentityService):  # type: ignore[misc]
    def __init__(self, user: str) -> None:
        self._user = user

    async def user_info(self, request: Any, ctx: Any) -> Any:
        name = caller_name(self._user)
        return UserInfoResponse(subject=name, name=name, preferred_username=name)
