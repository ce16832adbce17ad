import dataclasses

import flyte

env = flyte.TaskEnvironment(name="defaults")


@dataclasses.dataclass(frozen=True)
class Inner:
    depth: int = 3
    width: int = 1


@dataclasses.dataclass
class Config:
    inner: Inner = dataclasses.field(default_factory=lambda: Inner(depth=9))
    keep: list[str] = dataclasses.field(default_factory=lambda: ["final.csv"])
    tags: list[str] | None = dataclasses.field(default_factory=lambda: ["x"])
    seed: int = 2**60 + 1
    large: Inner = Inner(depth=2**60 + 1, width=5)
    limits: dict[str, int] = dataclasses.field(default_factory=dict)


@env.task
async def main(config: Config, title: str, note: str | None = None) -> str:
    return repr([*dataclasses.astuple(config), title, note])
