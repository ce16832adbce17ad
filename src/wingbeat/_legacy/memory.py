"""`wingbeat.machine.memory`, whose methods take and change the mutable `Launch` of `wingbeat.machine.launches`."""

from __future__ import annotations

from typing import Any

from wingbeat.machine.launch import memory


class MemoryLimits(memory.MemoryLimits):
    def enter(self, launch: Any) -> list[str]:
        files = super().enter(launch.spec)
        self.find_again(launch)
        return files

    def find_again(self, launch: Any) -> None:
        if not launch.limited and launch.spec.memory_limit and self._mode != "off":
            launch.limited = "cgroup" if self.root(launch).cgroup else "watchdog"

    async def look(self, running: list[Any]) -> list[Any]:
        over = await self.over_limit([launch for launch in running if launch.limited])
        return [launch for launch in running if launch.spec.token in over]

    def leave(self, launch: Any) -> None:
        launch.out_of_memory |= self.release(launch, launch.exit, launch.facts)
