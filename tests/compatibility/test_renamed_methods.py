"""An override of a renamed method, by its released or its present name, takes effect on Wingbeat's own calls."""

import abc
import asyncio
import inspect
from types import SimpleNamespace
from unittest import mock

import pytest

from wingbeat._legacy.renamed_methods import renamed_methods
from wingbeat.apps.local.envoy.meter import Meter
from wingbeat.control.artifacts.publisher import Publisher
from wingbeat.engine import Controller
from wingbeat.machine.forkserver import supervisor
from wingbeat.machine.zygote import Zygote
from wingbeat.plugins.pod.watch import PodWatch
from wingbeat.scheduling.slots import ConcurrencySlots
from wingbeat.server.local.app import Server


class Reached(Exception):
    pass


def reached(*arguments):
    raise Reached


def run_zygote(zygote):
    vars(zygote).update(selector=mock.Mock(), listen=str, configuration={"socket": ""}, hello=dict, finished=bool)
    system = {name: mock.Mock(pipe=lambda: (0, 0)) for name in ("os", "signal", "host", "gc")}
    with mock.patch.multiple(supervisor, **system):
        zygote.run()


def report_workload(watch):
    watch.cache = {}
    watch._on_workload(mock.Mock())


CALLERS = [
    (Controller, "wake requeue", lambda it: Server._requeue(SimpleNamespace(controller=it), None)),
    (PodWatch, "wake requeue", report_workload),
    (Meter, "look poll", lambda it: asyncio.run(it.run())),
    (Publisher, "look reconcile", lambda it: asyncio.run(it._run_once())),
    (Zygote, "patience select_timeout", run_zygote),
    (ConcurrencySlots, "limits is_limited", lambda it: it.acquire(None)),
]


@pytest.mark.parametrize("way", ["subclass", "mixin", "instance", "class"])
@pytest.mark.parametrize(("cls", "name", "call"), [(c, n, call) for c, names, call in CALLERS for n in names.split()])
def test_the_product_calls_the_override(cls, name, call, way, monkeypatch):
    if way == "subclass":
        cls = type("Sub", (cls,), {name: reached})
    elif way == "mixin":
        cls = type("Sub", (type("Mixin", (), {name: reached}), cls), {})
    instance = object.__new__(cls)
    if way in ("instance", "class"):
        monkeypatch.setattr(instance if way == "instance" else cls, name, reached)
    with pytest.raises(Reached):
        call(instance)


def test_each_name_keeps_its_parameter():
    slots, request = ConcurrencySlots(mock.Mock(), print, print), mock.Mock()
    assert slots.limits(turn=request) is slots.is_limited(request=request) is True


async def test_a_patched_coroutine_method_can_be_awaited():
    with mock.patch.object(Meter, "look", return_value=7):
        assert await Meter(None).poll() == 7
    assert inspect.iscoroutinefunction(Meter.look)


@pytest.fixture
def base():
    @renamed_methods(old="new")
    class Base:
        def new(self):
            return ["base"]

        old = new

    return Base


def either(argument):
    return pytest.mark.parametrize(argument, ["old", "new"])


def layer(label, name, calls, *bases):
    cls = type(label, bases, {name: lambda self: [label, *getattr(super(cls, self), calls)()]})
    return cls


@either("upper")
@either("lower")
@either("calls")
@pytest.mark.parametrize("mixins", [0, 1, 2])
def test_each_override_runs_once_in_the_order_of_the_mro(base, upper, lower, calls, mixins):
    bases = (layer("lower", lower, calls), base, abc.ABC) if mixins else (layer("lower", lower, calls, base),)
    cls = (
        type("Sub", (layer("upper", upper, calls), *bases), {}) if mixins == 2 else layer("upper", upper, calls, *bases)
    )
    assert cls().old() == cls().new() == ["upper", "lower", "base"]
    assert base().old() == base().new() == ["base"]


@either("name")
@either("defined")
@pytest.mark.parametrize("target", ["instance", "subclass", "base"])
def test_a_patch_can_wrap_the_original_and_is_undone(base, name, defined, target):
    instance = layer("sub", defined, defined, base)()
    owner = {"instance": instance, "subclass": type(instance), "base": base}[target]
    with mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name)) as spy:
        assert instance.old() == instance.new() == ["sub", "base"]
    assert instance.old() == instance.new() == ["sub", "base"]
    assert spy.call_count == 2


@pytest.mark.parametrize(("name", "other"), [("old", "new"), ("new", "old")])
def test_an_override_may_call_the_other_name_on_self(base, name, other):
    cls = type("Sub", (base,), {name: lambda self: ["sub", *getattr(self, other)()]})
    instance = base()
    setattr(instance, name, lambda: ["sub", *getattr(instance, other)()])
    assert cls().old() == cls().new() == instance.old() == instance.new() == ["sub", "base"]


def test_assigning_the_original_back_keeps_the_names_linked(base):
    original, base.new = base.new, reached
    base.new = original
    base.old = lambda self: ["patch", *original(self)]
    assert base().new() == ["patch", "base"]


def test_a_mixin_is_unchanged_for_unrelated_classes(base):
    mixin = layer("mixin", "old", "old")
    type("Sub", (mixin, base), {})
    assert not hasattr(mixin(), "new")
    assert type("Other", (mixin, type("Own", (), {"new": 1})), {})().new == 1
