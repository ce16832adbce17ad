"""The defaults of models, dicts that stand for records, and the records of deployed tasks."""

import dataclasses
import datetime as dt
import enum
import functools
import pathlib
import subprocess
import sys
import threading
import typing
import uuid
from typing import Any

import cloudpickle
import pydantic
import pytest
from flyte.types import TypeEngine
from pydantic import BaseModel, ConfigDict, Field, SecretStr
from pydantic.alias_generators import to_camel
from tests.values.round_trip import encoded, sent

from wingbeat.sdk.values.hooks import legacy_rule

pytestmark = pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")


class Optimizer(enum.Enum):
    ADAM = "adam"
    SGD = "sgd"


class Converting(BaseModel):
    model_config = ConfigDict(use_enum_values=True)
    optimizer: Optimizer = Optimizer.ADAM
    out: pathlib.Path = "out"
    more: list[pathlib.Path] = ["a"]
    rate: float = "1e-3"


class Schedule(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True)
    warm_steps: int = 0
    marks: list[int] = Field(default_factory=lambda: [10])


class Training(BaseModel):
    rate: float = 0.1
    epochs: int = 3
    shape: tuple[int, int] = (1, 1)
    tags: list[str] = Field(default_factory=lambda: ["base"])
    schedules: list[Schedule] = []


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")
    rate: float = 0.1


class Ignoring(BaseModel):
    model_config = ConfigDict(extra="ignore")
    rate: float = 0.1


class Migrating(BaseModel):
    rate: float = 0.1

    @pydantic.model_validator(mode="before")
    @classmethod
    def read_old_name(cls, data):
        return {**data, "rate": data["lr"]} if "lr" in data else data

    @pydantic.computed_field
    def percent(self) -> float:
        return self.rate * 100


class Plan(typing.TypedDict):
    training: Training


@dataclasses.dataclass
class Job:
    rate: float = 0.1
    name: str | None = "job"
    tags: list[str] = dataclasses.field(default_factory=lambda: ["base"])
    size: int | float = 1


def deployed(declared):
    return TypeEngine.guess_python_type(TypeEngine.to_literal_type(declared))


async def sent_to_deployed(value, declared):
    return await TypeEngine.to_python_value(await encoded(value, deployed(declared)), declared)


async def test_a_default_arrives_as_its_class_converts_it():
    converted = {"optimizer": "adam", "out": pathlib.Path("out"), "more": [pathlib.Path("a")], "rate": 0.001}
    assert vars(await sent(Converting(), Converting)) == converted
    assigned = Converting()
    assigned.optimizer, assigned.out = Optimizer.SGD, "b"
    assert vars(await sent(assigned, Converting)) == converted | {"optimizer": "sgd", "out": pathlib.Path("b")}


@pytest.mark.parametrize("field", [(Any, dt.date(2026, 3, 1)), (Any, Optimizer.SGD), (SecretStr, "tulip")])
async def test_a_default_that_would_change_is_refused(field):
    cls = pydantic.create_model("Holder", value=field)
    with pytest.raises(TypeError, match="field `value` is"):
        await encoded(cls(), cls)


@pytest.mark.parametrize(
    ("wrap", "declared", "key"),
    [
        (lambda each: [each], list[Training | None], 0),
        (lambda each: (1, each), tuple[int, Training], 1),
        (lambda each: {"training": each}, Plan, "training"),
    ],
)
@pytest.mark.parametrize("as_dict", [False, True])
async def test_a_model_knows_which_fields_were_set(wrap, declared, key, as_dict):
    given = {"epochs": 3, "schedules": [{"warm_steps": 5}, {}]}
    got = (await sent(wrap(given if as_dict else Training(**given)), declared))[key]
    assert got == Training(**given) and got.model_dump(exclude_unset=True) == given


async def test_a_default_that_was_changed_in_place_arrives():
    (training := Training()).tags.append("new")
    got = await sent(training, Training)
    assert got.tags == ["base", "new"] and not got.model_fields_set


async def test_a_call_of_an_earlier_release_has_no_unset_fields():
    literal = await encoded(Training(), Training)
    token = legacy_rule().set(lambda: True)
    try:
        assert not (await encoded(Training(), Training)).metadata
        assert (await TypeEngine.to_python_value(literal, Training)).model_fields_set == set(Training.model_fields)
    finally:
        legacy_rule().reset(token)


@pytest.mark.parametrize(
    ("value", "declared", "words"),
    [
        ({"epoch": 9}, Training, "field `epoch` would be lost, because Training has no such field. Write `epochs`"),
        ({"schedules": [{"warmStep": 1}]}, Training | None, "field `schedules[0].warmStep` would be lost"),
        ({"training": {"epoch": 9}}, Plan, "item `['training'].epoch` would be lost"),
        ({"lr": 0.5, "typo": 1}, Migrating, "field `typo` would be lost"),
        ({"epoch": 9}, deployed(Training), "field `epoch` would be lost"),
        ({"warm_steps": 4}, deployed(Schedule), "Write `warmSteps`"),
    ],
)
async def test_a_key_that_is_no_field_is_refused(value, declared, words):
    with pytest.raises(TypeError, match="variable 'given'") as refusal:
        await encoded(value, declared)
    assert words in str(refusal.value)


@pytest.mark.parametrize(
    ("value", "cls"),
    [({"lr": 0.1, "percent": 10.0}, Migrating), ({"other": 1}, Open), ({"other": 1}, Ignoring)],
)
async def test_a_key_that_the_class_provides_for_passes(value, cls):
    assert await sent(value, cls) == cls(**value)


@pytest.mark.parametrize(
    ("value", "cls"),
    [
        ({"rate": 0.5}, Job),
        ({"rate": 0.5}, Training),
        ({"shape": (2, 3), "tags": [], "schedules": [{"warmSteps": 4}]}, Training),
        ({"other": 1}, Open),
    ],
)
async def test_a_deployed_task_fills_in_its_own_defaults(value, cls):
    assert await sent_to_deployed(value, cls) == cls(**value)
    assert await sent_to_deployed([value], list[cls | None]) == [cls(**value)]


@pytest.mark.parametrize("value", [Job(name=None, size=2.5), Training(shape=(2, 3)), Schedule(warm_steps=4)])
async def test_a_deployed_task_takes_an_instance_of_its_own_class(value):
    assert await sent_to_deployed(value, cls := type(value)) == value
    assert await sent_to_deployed([value], list[cls]) == [value]
    assert await sent_to_deployed(value, cls | None) == value


@pytest.mark.parametrize("value", [Training(shape=(2, 3)), Schedule(warm_steps=4)])
async def test_the_output_of_a_deployed_task_can_be_passed_on(value):
    output = await TypeEngine.to_python_value(await encoded(value, cls := type(value)), deployed(cls))
    assert await sent_to_deployed(output, cls) == value
    assert await sent(output, cls) == value


@dataclasses.dataclass
class Estimator:
    epochs: int = 1
    scratch: int = dataclasses.field(default=0, init=False, compare=False)
    stage = "new"

    def __post_init__(self):
        self.fitted = False
        self.losses = []
        self.steps, self.name, self.started = self.epochs * 10, uuid.uuid4().hex, dt.datetime.now()
        self.lock, self.connection, self._calls = threading.Lock(), None, 0
        self.squares = {}
        self.vocabulary = None
        self.cache = {}

    def square(self, number):
        if number not in self.squares:
            self.squares[number] = number**2
        return self.squares[number]

    def word(self, index):
        if self.vocabulary is None:
            self.vocabulary = ["a", "b"]
        return self.vocabulary[index]

    @functools.cached_property
    def table(self):
        return [1, 2]


@pytest.mark.parametrize(("name", "value"), [("fitted", True), ("losses", [0.5]), ("stage", "old"), ("score", 0.9)])
async def test_data_in_an_attribute_that_is_no_field_is_refused(name, value):
    setattr(estimator := Estimator(), name, value)
    with pytest.raises(TypeError, match=f"field `{name}` would be lost, because Estimator does not declare it"):
        await sent(estimator, Estimator)


async def test_a_class_with_caches_clients_private_names_and_derived_values_is_passed():
    estimator = Estimator(epochs=2)
    estimator.connection, estimator._calls, estimator.scratch, estimator.cache["a"] = threading.Event(), 1, 1, 1
    assert (estimator.square(3), estimator.word(1), estimator.table) == (9, "b", [1, 2])
    got = await sent(estimator, Estimator)
    assert (got.steps, got.fitted, got.square(3), got.word(1)) == (20, False, 9, "b")


class Tuned(BaseModel):
    model_config = ConfigDict(alias_generator=to_camel, populate_by_name=True, extra="forbid")
    batch_size: int = 1
    learning_rate: float = 0.1
    all_schedules: list[Schedule] = []


async def test_an_output_that_is_read_without_its_class_has_its_values_under_aliases_and_names():
    tuned = Tuned(batch_size=8, learning_rate=0.5, all_schedules=[Schedule(warm_steps=7)])
    read = await TypeEngine.to_python_value(await encoded(tuned, Tuned), deployed(Tuned))
    assert (read.batchSize, read.learningRate, read.learning_rate, read.allSchedules[0].warmSteps) == (8, 0.5, 0.5, 7)
    read.learning_rate = 0.25
    assert await sent_to_deployed(read, Tuned) == tuned.model_copy(update={"learning_rate": 0.25})


def test_a_pickle_of_such_an_output_loads_without_wingbeat(starts_processes):
    read = deployed(Tuned).model_validate({"learning_rate": 0.5})
    program = "import pickle, sys; sys.modules['wingbeat'] = None; print(pickle.load(sys.stdin.buffer).learningRate)"
    done = subprocess.run([sys.executable, "-c", program], input=cloudpickle.dumps(read), capture_output=True)
    assert done.stdout == b"0.5\n", done.stderr.decode()
