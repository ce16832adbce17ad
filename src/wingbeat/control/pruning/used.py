"""What of the storage the database still has a use for. Functions on a connection: see `retention`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import msgspec
from flyteidl2.common.run_pb2 import RelationType
from flyteidl2.task.run_pb2 import RunSpec

from wingbeat.control.pruning.references import Folders
from wingbeat.database import Connection
from wingbeat.resources import ActionPhase, RunId

Owner = RunId | str
"""A run with all of its data, or the folder of one upload."""
Named = dict[RunId | None, set[Owner]]
"""What each run refers to. None: what is deployed, apps, artifacts and the cache."""

PAGE = 500
_RUN = "org, project, domain, run"


def folders_of(c: Connection, runs: Iterable[RunId], raw_data_prefix: str) -> dict[RunId, list[str]]:
    """Where the data of each run is: first its inputs and outputs, then its raw data."""
    found = {}
    for run in runs:
        rows = c.query(
            "SELECT run_output_base, run_spec FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
            "AND parent = ''",
            (run.org, run.project, run.domain, run.run),
        )
        for base, spec in rows:
            raw = RunSpec.FromString(bytes(spec)).raw_data_storage.raw_data_prefix or raw_data_prefix
            found[run] = [str(base), "/".join([raw.rstrip("/"), run.project, run.domain, run.run])]
    return found


class Within(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The project and the domain that pruning is limited to. Empty means all."""

    project: str = ""
    domain: str = ""

    def holds(self, project: str, domain: str) -> bool:
        return self.project in ("", project) and self.domain in ("", domain)

    def holds_cache(self, scope: str) -> bool:
        _, project, domain, *_ = *scope.split("/"), "", ""
        return self.holds(project, domain)


EVERYWHERE = Within()


def named(
    c: Connection, folders: Folders[Owner], *, cached_since: int = 0, runs_since: int = 0, within: Within = EVERYWHERE
) -> Named:
    """What is referred to. Cached outputs `within` count from `cached_since` on. With `runs_since`
    only what runs that are newer refer to. Both in microseconds."""
    found: Named = defaultdict(set)
    specs = {} if runs_since else _in_blobs(c, folders)
    where, params = ("parent = '' AND created_at >= ?", [runs_since]) if runs_since else ("1 = 1", [])
    for *run, digest in c.query(f"SELECT DISTINCT {_RUN}, spec_digest FROM actions WHERE {where}", params):
        if runs_since and digest not in specs:
            blobs = c.query("SELECT data FROM blobs WHERE digest = ?", (digest,))
            specs[digest] = folders.named_in(bytes(blobs[0][0])) if blobs else set()
        found[RunId(*run)] |= specs.get(digest, set())
    where = where if runs_since else "parent = '' OR recovered_from <> ''"
    rows = c.query(
        f"SELECT {_RUN}, input_uri, output_uri, recovered_from, phase, run_spec FROM actions WHERE {where}", params
    )
    for org, project, domain, name, input_uri, output_uri, origin, phase, run_spec in rows:
        mine = found[RunId(org, project, domain, name)]
        mine |= folders.named_in(f"{input_uri}\n{output_uri}\n".encode())
        if origin:
            mine.add(RunId(org, project, domain, origin.partition("/")[0]))
        if run_spec and not ActionPhase(phase).terminal:
            relation = RunSpec.FromString(bytes(run_spec)).relation
            if relation.relation_type == RelationType.RELATION_TYPE_RECOVER:
                mine.add(RunId(org, project, domain, relation.related_to.name))
    if runs_since:
        return found
    others = found[None]
    for (digest,) in c.query("SELECT DISTINCT spec_digest FROM tasks"):
        others |= specs.get(digest, set())
    for table in ("triggers WHERE deleted = 0", "apps", "app_revisions", "artifacts"):
        for (spec,) in c.query(f"SELECT spec FROM {table}"):
            others |= folders.named_in(bytes(spec))
    for scope, updated_at, uri in c.query("SELECT scope, updated_at, output_uri FROM cached_outputs"):
        if updated_at >= cached_since or not within.holds_cache(scope):
            others |= folders.named_in(f"{uri}/".encode())
    return found


def inputs_since(c: Connection, since: int) -> list[str]:
    """Where the inputs of the runs are that are newer than that, in microseconds."""
    rows = c.query("SELECT input_uri FROM actions WHERE parent = '' AND created_at >= ? AND input_uri <> ''", (since,))
    return [str(uri) for (uri,) in rows]


def _in_blobs(c: Connection, folders: Folders[Owner]) -> dict[str, set[Owner]]:
    found: dict[str, set[Owner]] = {}
    last = ""
    while rows := c.query("SELECT digest, data FROM blobs WHERE digest > ? ORDER BY digest LIMIT ?", (last, PAGE)):
        found.update((digest, folders.named_in(bytes(data))) for digest, data in rows)
        last = rows[-1][0]
    return found
