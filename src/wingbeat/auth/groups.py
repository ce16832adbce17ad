"""Maps the groups of an identity provider to roles."""

from __future__ import annotations

import re
from collections.abc import Iterable

from wingbeat.auth.principal import ALL_PROJECTS, Role


def is_user_rule(group: str) -> bool:
    """`sso:EMAIL` names one user, in any letter case."""
    return group.startswith("sso:") and "@" in group


class GroupRoles:
    """Each rule is `GROUP=[PROJECT:]ROLE`, with further grants after spaces. Raises ValueError."""

    def __init__(self, rules: Iterable[str] = ()) -> None:
        self._grants: dict[str, list[tuple[str, Role]]] = {}
        for rule in rules:
            group, _, grants = rule.rpartition("=")
            group = group.lower() if is_user_rule(group) else group
            for grant in grants.split() or [""]:
                match = re.fullmatch(r"(?:([-\w.]+):)?(viewer|runner|admin)", grant)
                # `team=project=admin` would otherwise be a grant in all projects. LDAP names have commas.
                if not group or match is None or ("=" in group and "," not in group):
                    raise ValueError(f"{rule!r} is not GROUP=[PROJECT:]ROLE, where ROLE is viewer, runner or admin")
                self._grants.setdefault(group.strip(), []).append((match[1] or ALL_PROJECTS, Role[match[2].upper()]))

    @property
    def projects(self) -> set[str]:
        return {project for grants in self._grants.values() for project, _ in grants} - {ALL_PROJECTS}

    @property
    def limited_runners(self) -> list[str]:
        """The groups that may run code in some projects only."""
        runs_in = {
            group: {project for project, role in grants if role is not Role.VIEWER}
            for group, grants in self._grants.items()
        }
        return [group for group, projects in runs_in.items() if projects and ALL_PROJECTS not in projects]

    def of(self, groups: Iterable[str]) -> dict[str, Role]:
        """The highest role in each project."""
        return dict(sorted(grant for group in groups for grant in self._grants.get(group, ())))
