"""An app's name as arguments of a command. `wingbeat.sdk.commands` composes those now."""

from __future__ import annotations

from wingbeat._legacy.members import member_of
from wingbeat.apps.backend import AppId


@member_of(AppId, property)
def for_flyte(self: AppId) -> str:
    """As arguments of a `flyte` command that is proposed to somebody."""
    return self.name if _is_default(self) else f"{self.name} --project {self.project} --domain {self.domain}"


@member_of(AppId, property)
def for_wingbeat(self: AppId) -> str:
    """The same for `wingbeat apps`."""
    return self.name if _is_default(self) else str(self)


def _is_default(app: AppId) -> bool:
    return (app.project, app.domain) == ("default", "development")
