"""What the local back end needs to run replicas as the jobs of a batch scheduler."""

from __future__ import annotations

from typing import Any, Protocol

from wingbeat.apps.backend import Revision
from wingbeat.apps.local.probes import NodeProber
from wingbeat.machine import LaunchSpec, Machine


class BatchScheduler(Protocol):
    @property
    def machine(self) -> Machine:
        """Runs the replicas of revisions that have a `queue`."""

    @property
    def prober(self) -> NodeProber: ...

    def place(self, revision: Revision, spec: Any) -> Revision:
        """`revision` with its queue, if it runs as jobs. `spec` is its `flyteidl2.app.Spec`."""

    def check(self, revision: Revision) -> None:
        """Raises LaunchError if it cannot run where it is placed, which may be the server's node."""

    def adapt(self, revision: Revision, spec: LaunchSpec) -> LaunchSpec:
        """The launch of a replica, as a job if the revision has a queue. Raises what `check` does."""
