"""What the default of an input gives to a value that leaves fields out."""

import dataclasses
import json
import time
import uuid

import pydantic
import pytest
from flyte.types import TypeEngine
from tests.values.round_trip import encoded

from wingbeat.control.forms.values import locate
from wingbeat.sdk.inputs.conversion import Refused, convert
from wingbeat.sdk.inputs.defaults import over_default, over_stored_default, plan_of
from wingbeat.sdk.inputs.documents import Word
from wingbeat.sdk.inputs.edits import show_literal
from wingbeat.sdk.inputs.literal_types import literal_shape
from wingbeat.sdk.inputs.python_types import PythonShapes
from wingbeat.sdk.inputs.scalars import Clock


@dataclasses.dataclass
class Experiment:
    name: str = "base"
    seed: int = 1
    out: str | None = None

    def __post_init__(self):
        self.out = self.out or f"runs/{self.name}"


class Batch(pydantic.BaseModel):
    size: int = 8
    total: int | None = None

    @pydantic.model_validator(mode="after")
    def derive(self):
        self.total = self.total or self.size * 4
        return self


class Optimizer(pydantic.BaseModel):
    kind: str = "adam"
    rate: float = 0.5
    steps: int = 3


class Training(pydantic.BaseModel):
    optimizer: Optimizer = Optimizer()
    weights: dict[str, int] = {}


@dataclasses.dataclass
class Paths:
    name: str = "base"
    out: str = "runs/{name}"
    tags: list[str] = dataclasses.field(default_factory=list)
    length: int = dataclasses.field(init=False, default=0)

    def __post_init__(self):
        self.out, self.tags, self.length = self.out.format(name=self.name), self.tags or [self.name], len(self.name)


class Schedule(pydantic.BaseModel):
    epochs: int = pydantic.Field(1, alias="numEpochs")
    optimizer: Optimizer = Optimizer()

    @pydantic.model_validator(mode="after")
    def derive(self):
        if self.optimizer.steps == 3:
            self.optimizer = self.optimizer.model_copy(update={"steps": self.epochs * 10})
        return self


@dataclasses.dataclass
class Stamped:
    name: str = "base"
    kind: str = "time"
    out: str = ""
    id: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex)

    def __post_init__(self):
        self.out = self.out or f"{self.name}-{int(time.time()) if self.kind == 'time' else uuid.uuid4()}"


def in_file(text, declared, default):
    shape = PythonShapes(lambda _: None).of(declared)
    return convert(over_default(Word(text), shape, default), shape, Clock())


async def deployed(text, declared, default, *, plugin=True):
    plan = json.loads(json.dumps(plan_of(PythonShapes(lambda _: None).of(declared), default))) if plugin else {}
    type = TypeEngine.to_literal_type(declared)
    shape = literal_shape(type, locate)
    node = over_stored_default(Word(text), shape, show_literal(await encoded(default, declared), type), plan)
    return await TypeEngine.to_python_value(convert(node, shape, Clock()), declared)


@pytest.mark.parametrize(
    ("default", "text", "value"),
    [
        (Experiment(), '{"name": "b"}', Experiment("b")),
        (Experiment("a", seed=7), '{"name": "b"}', Experiment("b", seed=7)),
        (Experiment(out="shared"), '{"name": "b"}', Experiment("b", out="shared")),
        (Batch(size=2), '{"size": 100}', Batch(size=100)),
        (Paths(), '{"name": "b"}', Paths("b")),
        (Paths(out="shared", tags=["x"]), '{"name": "b"}', Paths("b", "shared", ["x"])),
        (
            Schedule(optimizer=Optimizer(rate=2)),
            '{"numEpochs": 5}',
            Schedule(numEpochs=5, optimizer=Optimizer(rate=2, steps=50)),
        ),
    ],
)
async def test_a_derived_field_is_derived_again(default, text, value):
    assert in_file(text, type(default), default) == value
    assert await deployed(text, type(default), default) == value


@pytest.mark.parametrize("default", [Stamped(out="base-1700000000"), Stamped(kind="random")])
async def test_a_field_that_is_derived_from_the_time_or_at_random_must_be_given(default):
    with pytest.raises(Refused, match="out must be given"):
        in_file('{"name": "b"}', Stamped, default)
    with pytest.raises(Refused, match="out must be given"):
        await deployed('{"name": "b"}', Stamped, default)
    assert (await deployed('{"name": "b", "out": "x"}', Stamped, default)).id == default.id


async def test_a_deployment_without_the_plugin_asks_for_each_field_that_may_be_derived():
    with pytest.raises(Refused, match=r'out must be given: .* has "runs/base", .* client plugin'):
        await deployed('{"name": "b", "tags": []}', Paths, Paths(), plugin=False)
    assert await deployed('{"name": "b", "out": null}', Experiment, Experiment(), plugin=False) == Experiment("b")


@pytest.mark.parametrize(
    ("declared", "default", "text", "value"),
    [
        (dict[str, int], {"a": 1}, '{"c": 2}', {"c": 2}),
        (dict, {"a": 1}, "{}", {}),
        (Training, Training(weights={"a": 1}), '{"weights": {"c": 2}}', Training(weights={"c": 2})),
        (Optimizer | None, Optimizer(rate=2), '{"kind": "sgd"}', Optimizer(kind="sgd", rate=2)),
        (
            Training,
            Training(optimizer=Optimizer(rate=2), weights={"a": 1}),
            '{"optimizer": {"kind": "sgd"}}',
            Training(optimizer=Optimizer(kind="sgd", rate=2), weights={"a": 1}),
        ),
    ],
)
async def test_a_default_supplies_fields_at_any_depth_but_no_keys(declared, default, text, value):
    assert in_file(text, declared, default) == value
    assert await deployed(text, declared, default) == value


async def test_a_field_that_nobody_has_set_stays_unset():
    given = ('{"kind": "sgd"}', Optimizer, Optimizer(rate=2))
    assert in_file(*given).model_fields_set == {"kind", "rate"}
    assert (await deployed(*given)).model_fields_set == {"kind", "rate"}
