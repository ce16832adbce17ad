"""Objects that several jobs use one after the other: made for the first of them, deleted when nobody has used them for
a while."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Callable, Collection

from wingbeat.kubernetes import ApiError, Client, Resource, Unreachable
from wingbeat.plugins.operators.kinds import ANNOTATION_IDLE, LABEL_SHARED, Json
from wingbeat.plugins.pod.refusals import already_exists

log = logging.getLogger(__name__)

RECONCILE_SECONDS = 15.0


class BeingDeleted(Exception):
    """The object is on its way out; another one can be made once it is gone."""


class SharedObjects:
    """Those of one kind in one namespace. `run` has to run beside the engine."""

    def __init__(
        self,
        client: Client,
        namespace: str,
        resource: Resource,
        in_use: Callable[[], Collection[str] | None],
        *,
        look_every: float = RECONCILE_SECONDS,
    ) -> None:
        """`in_use` tells the names of those that jobs use now, or None while that is not known."""
        self._client = client
        self._namespace = namespace
        self._resource = resource
        self._in_use = in_use
        self.look_every = look_every
        self._used: dict[str, float] = {}
        """When each was last seen in use, on the clock of this process: after a restart the time begins anew."""
        self._some = asyncio.Event()

    async def ensure(self, body: Json) -> None:
        """Have the object there. Raises BeingDeleted, and ApiError where the cluster refuses it."""
        name = body["metadata"]["name"]
        self._used[name] = time.monotonic()
        try:
            await self._client.request("POST", self._resource.path(self._namespace), body=body)
        except ApiError as error:
            if not already_exists(error):
                raise
            try:
                found = json.loads(await self._client.request("GET", self._resource.path(self._namespace, name)))
            except ApiError as again:
                if again.status == 404:  # It was deleted between the two requests.
                    raise BeingDeleted(name) from again
                raise
            if found["metadata"].get("deletionTimestamp"):
                raise BeingDeleted(name) from error
        self._some.set()

    async def run(self) -> None:
        """Delete what is idle, until cancelled."""
        while True:
            try:
                self._some.clear()
                if not await self._reconcile():
                    await self._some.wait()
            except (ApiError, Unreachable) as error:
                log.warning("cannot list unused %s: %s", self._resource.plural, error)
            await asyncio.sleep(self.look_every)

    async def _reconcile(self) -> bool:
        """Whether there are any left to look after."""
        path = self._resource.path(self._namespace)
        try:
            found = json.loads(await self._client.request("GET", path, query={"labelSelector": f"{LABEL_SHARED}=true"}))
        except ApiError as error:
            if error.status in (403, 404):
                return False  # this cluster does not know them, or nobody here makes any
            raise
        in_use, now = self._in_use(), time.monotonic()
        for each in found["items"]:
            about = each["metadata"]
            name = about["name"]
            # The job that it was made for comes a moment later.
            idle = max(float(about["annotations"][ANNOTATION_IDLE]), self.look_every)
            if in_use is None or name in in_use:
                self._used[name] = now
            elif now - self._used.setdefault(name, now) > idle:
                log.info("deleting unused %s %s", each["kind"], name)
                await self._delete(name, about["uid"])
        return bool(found["items"])

    async def _delete(self, name: str, uid: str) -> None:
        try:
            await self._client.request(
                "DELETE", self._resource.path(self._namespace, name), body={"preconditions": {"uid": uid}}
            )
        except ApiError as error:
            if error.status not in (404, 409):
                raise
