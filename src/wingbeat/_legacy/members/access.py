"""`Access.offboard` and `Access.make_room`, which callers assigned before `application` took them as arguments."""

from __future__ import annotations

from functools import wraps
from inspect import signature
from typing import Any

from wingbeat._legacy.members import member_of
from wingbeat.server.access.service import Access

_application = Access.application


@member_of(Access)
@wraps(_application)
def application(self: Access, *args: Any, **kwargs: Any) -> Any:
    assigned = {name: vars(self)[name] for name in ("offboard", "make_room") if name in vars(self)}
    return _application(**signature(_application).bind(self, *args, **kwargs).arguments | assigned)
