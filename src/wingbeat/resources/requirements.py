"""What a client asks about the environments of a run before it builds their images, and the response."""

from __future__ import annotations

from typing import Annotated, Any, Literal

import msgspec


class Requirement(msgspec.Struct, frozen=True):
    """What some tasks of an environment declare. `template` is a TaskTemplate in protobuf's JSON form, of which the
    image, resources and secrets count. For an image that is still to be built, it has the base image, and `python` is
    the version to build with, such as `3.12`."""

    environment: str
    template: dict[str, Any]
    python: Annotated[str, msgspec.Meta(pattern=r"^(\d{1,3}\.\d{1,3})?$")] = ""


class RequirementsRequest(msgspec.Struct, frozen=True):
    project: str
    domain: str
    requirements: Annotated[list[Requirement], msgspec.Meta(max_length=1000)] = []
    org: str = ""


class Shortage(msgspec.Struct, frozen=True):
    """Why a task of the environment would fail as it is declared. The `message` of a missing secret has no remedy:
    `secret` is its name, and `may_create` says whether the caller has the role to create it."""

    environment: str
    kind: Literal["secret", "resources", "image"]
    message: str
    secret: str = ""
    may_create: bool = False
