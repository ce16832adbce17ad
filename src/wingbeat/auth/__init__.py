"""Authentication and authorization. This module exports what services need: the caller and its roles."""

from wingbeat.auth.context import acting_as, caller, caller_name
from wingbeat.auth.principal import ALL_PROJECTS, UNRESTRICTED, Denied, Principal, Role, Unauthenticated

__all__ = [
    "ALL_PROJECTS",
    "UNRESTRICTED",
    "Denied",
    "Principal",
    "Role",
    "Unauthenticated",
    "acting_as",
    "caller",
    "caller_name",
]
