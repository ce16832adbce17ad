"""Gathers the facts about the entries of a cache key, and asks the rule."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple

import msgspec
from flyteidl2.task.task_definition_pb2 import TaskSpec
from msgspec.structs import replace

from wingbeat.catalog.hits import Chosen, Entry
from wingbeat.catalog.inventory import DataLost, Inventories
from wingbeat.catalog.locations import in_literals
from wingbeat.catalog.outputs import ContentKey
from wingbeat.control.data.cachekeys import key_orders
from wingbeat.control.data.code import code_of
from wingbeat.control.masking.runs import RunMasks
from wingbeat.control.recovery import rule
from wingbeat.control.recovery.content_keys import ContentKeys, counted_literals
from wingbeat.control.recovery.input_digests import InputDigests, context_digest, has_pickle
from wingbeat.control.recovery.options import named_in
from wingbeat.control.recovery.present import NewCall, Observer
from wingbeat.control.recovery.provenance import InputFiles, Provenance, Provenances
from wingbeat.control.recovery.review import edit_of_task
from wingbeat.control.recovery.rule import Cause, Facts
from wingbeat.database import Connection, Records
from wingbeat.engine import CatalogAnswer, parse_template
from wingbeat.resources import ActionId, ActionPhase, CacheStatus, RunId, TaskAction
from wingbeat.resources.caps import ANNOTATION_CAPS
from wingbeat.resources.reuse import LABEL_OBSERVE, LABEL_RERUN
from wingbeat.resources.taskaction import ANNOTATION_CACHE_INPUTS, ANNOTATION_RECOVER_FROM
from wingbeat.storage import Storage

_LAST_USE = (  # The statuses are literal, so that the index `cached_actions` applies.
    "SELECT run FROM actions WHERE org = ? AND project = ? AND domain = ? AND task_name = ? "
    "AND cache_status IN (2, 3) AND ended_at IS NOT NULL AND run <> ? ORDER BY ended_at DESC LIMIT 1"
)
_HAS_FAILURE = (
    "SELECT 1 FROM actions WHERE org = ? AND project = ? AND domain = ? AND run = ? "
    f"AND phase = {ActionPhase.FAILED:d} LIMIT 1"
)


class _Inputs(NamedTuple):
    """What a cached call's inputs were when it was made, beyond its key. It is the value of an annotation."""

    digest: str = ""
    """Of the order of the keys in dicts, the files in stored folders, and the names of uploaded files."""
    pickled: bool = False
    fixed: str = ""
    version: str = ""
    """A digest of the URIs of the data at fixed paths, and the version of that data."""
    by_content: bool = False
    """Whether some data may count by its content."""


class CacheEntries:
    """The catalog's `Judge`. The newest entry that the rule accepts is used.

    A lookup compares the source of at most one entry whose code bundle differs."""

    def __init__(
        self,
        records: Records,
        storage: Storage,
        provenances: Provenances,
        observer: Observer,
        inventories: Inventories,
        masks: RunMasks,
        can_observe: bool,
    ) -> None:
        self._can_observe = can_observe
        self._masks = masks
        self._records = records
        self._provenances = provenances
        self._observer = observer
        self._inventories = inventories
        self._digests = InputDigests(storage)
        self._content_keys = ContentKeys(self._digests)

    async def inspect_inputs(self, action: TaskAction, inputs: Any, moment: str) -> str:
        """For a task that is about to be created. Returns the version of its input data at fixed paths."""
        versions = self._inventories.versions
        literals = counted_literals(action, inputs)
        fixed = versions.fixed_uris(literals)
        version = await versions.of(action.id.project, fixed, moment)
        if action.spec.cache_key:
            digest = await self._digest(action, literals, moment)
            by_content = bool(self._content_keys.uris(action, literals))
            noted = _Inputs(digest, has_pickle(inputs), _digest_of(fixed), version, by_content)
            action.metadata.annotations[ANNOTATION_CACHE_INPUTS] = msgspec.json.encode(noted).decode()
        return version

    async def describe(self, action: TaskAction) -> tuple[bytes, str]:
        found = await self._provenances.of_task(await self._records.get(action.id))
        # The action's template has the run's defaults, as that of a lookup does.
        provenance = replace(found, spec=_spec_of(action.spec.task_template), inputs=_inputs_of(action).digest)
        return provenance.encode(), provenance.context

    async def context_of(self, action: TaskAction) -> str:
        inputs = await self._digests.read(action.spec.input_uri)
        return "" if inputs is None else context_digest(inputs)

    async def content_key(self, action: TaskAction) -> ContentKey | None:
        return await self._content_keys.of(action) if _inputs_of(action).by_content else None

    async def choose(self, action: TaskAction, entries: Sequence[Entry]) -> Chosen | CatalogAnswer:
        code = code_of(_spec_of(action.spec.task_template))
        waivers = rule.OWN_VERSION if code.has_own_version else frozenset()
        compared = {code.bundle}
        misses = []
        for entry in entries:
            earlier = await self._provenance(action, entry)
            bundle = code_of(earlier.spec).bundle
            is_compared = bundle in compared and not code.has_own_version
            facts = await self._facts(action, earlier, with_source=is_compared)
            if not is_compared and not code.has_own_version and not rule.decide(facts).reason:
                if len(compared) > 1:
                    continue
                compared.add(bundle)
                facts = await self._facts(action, earlier, with_source=True)
            if not (reason := rule.decide(facts, waivers).reason):
                chosen, facts = await self._with_outputs(action, entry, facts)
                if not (reason := rule.decide(facts, waivers).reason):
                    await self._inherit_secrets(action.id, entry)
                    return chosen
            misses.append((entry, reason))
        entry, reason = misses[0]
        if reason.cause is Cause.LOST_OUTPUTS:
            return CatalogAnswer(CacheStatus.EVICTED, source=entry.source, problem=reason.text)
        return CatalogAnswer(CacheStatus.MISS, source=entry.source, outdated=reason.text)

    async def _inherit_secrets(self, id: ActionId, entry: Entry) -> None:
        """The outputs may hold a secret of a task below the cached one, which this run never starts."""
        match entry.source.split("/", 3):
            case [project, domain, run, _]:
                await self._masks.inherit(id.run_id, RunId(id.org, project, domain, run))

    async def _provenance(self, action: TaskAction, entry: Entry) -> Provenance:
        found = await self._provenances.of_entry(action.id.org, entry.source, entry.provenance)
        if entry.provenance or found.missing or not _inputs_of(action).digest:
            return found
        source = await self._records.get(ActionId(action.id.org, *entry.source.split("/", 3)))
        if (inputs := await self._digests.read(source.input_uri)) is None:
            return found
        return replace(found, inputs=await self._digest(action, counted_literals(action, inputs), action.metadata.uid))

    async def _facts(self, action: TaskAction, earlier: Provenance, *, with_source: bool) -> Facts:
        annotations, inputs = action.metadata.annotations, _inputs_of(action)
        own = next((each for each in earlier.files if _digest_of(each.uris) == inputs.fixed), None)
        call = NewCall(
            id=action.id,
            spec=_spec_of(action.spec.task_template),
            variables=action.spec.env_vars,
            caps=annotations.get(ANNOTATION_CAPS, ""),
            input_uri=action.spec.input_uri,
            moment=action.metadata.uid,
            own_files=own and InputFiles(own.uris, inputs.version),
        )
        edit = partial(edit_of_task, pickled=inputs.pickled) if with_source else None
        named = named_in(annotations.get(LABEL_RERUN, "")) & earlier.names
        is_same = earlier.missing or earlier.inputs == inputs.digest
        is_observed = self._can_observe and annotations.get(LABEL_OBSERVE) == "true"
        return Facts(
            request=f"it calls `{min(named)}`" if named else "",
            other_inputs="" if is_same else "an input has another file name, order of keys, or files in its folder",
            comparison=(earlier, await self._observer.observe(earlier, call, edit)),
            in_recovery=ANNOTATION_RECOVER_FROM in annotations,
            will_be_observed=is_observed and action.spec.task_type == "python",
        )

    async def _with_outputs(self, action: TaskAction, entry: Entry, facts: Facts) -> tuple[Chosen, Facts]:
        template = parse_template(action.spec.task_template)
        thorough = partial(self._records.database.read, partial(_last_use_failed, id=action.id, task=template.id.name))
        try:
            checked = await self._inventories.check(
                entry.outputs_uri, template.interface, entry.has_inventory, thorough
            )
        except DataLost as lost:
            return Chosen(entry, None), replace(facts, lost_outputs=str(lost))
        return Chosen(entry, checked), replace(facts, changed_outputs=checked.change if checked else "")

    async def _digest(self, action: TaskAction, literals: list[Any], moment: str) -> str:
        versions = self._inventories.versions
        locations = list(in_literals(literals))
        version = await versions.of(action.id.project, versions.stored_folders(locations), moment)
        return _digest_of((version, list(key_orders(literals)), *versions.uploaded_names(locations)))


def _inputs_of(action: TaskAction) -> _Inputs:
    text = action.metadata.annotations.get(ANNOTATION_CACHE_INPUTS)
    return msgspec.json.decode(text, type=_Inputs) if text else _Inputs()


def _digest_of(value: object) -> str:
    return hashlib.blake2s(ascii(value).encode(), digest_size=12).hexdigest()


@lru_cache(maxsize=256)
def _spec_of(template: bytes) -> bytes:
    return bytes(TaskSpec(task_template=parse_template(template)).SerializeToString(deterministic=True))


def _last_use_failed(c: Connection, id: ActionId, task: str) -> bool:
    """Whether a task failed in the last other run that had this task's cached outputs."""
    scope = (id.org, id.project, id.domain)
    return any(c.query(_HAS_FAILURE, (*scope, run)) for (run,) in c.query(_LAST_USE, (*scope, task, id.run)))
