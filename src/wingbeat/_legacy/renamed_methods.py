"""Methods with a released and a present name, which can be overridden by either.

With only `wake = requeue` in a class, both names can be called, but an override of one does not affect the other.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from types import FunctionType, MethodType
from typing import Any, TypeVar

C = TypeVar("C", bound=type)


def renamed_methods(**new_by_old: str) -> Callable[[C], C]:
    """Decorates a class that defines the new name of each pair. If it defines the old one too, as for other parameter
    names, neither definition may call the other name."""

    def decorate(base: C) -> C:
        def link(cls: type) -> None:
            for pair in new_by_old.items():
                for name, other in (pair, pair[::-1]):
                    setattr(cls, name, _Name(cls, name, other, _definition(vars(cls).get(name))))
                    for mixin in cls.__mro__[1 : cls.__mro__.index(base)]:
                        if other in vars(mixin) and name not in vars(mixin):  # or `super()` would pass it by
                            setattr(mixin, name, _Name(mixin, name, other, None))

        def init_subclass(cls: Any, /, **options: object) -> None:
            super(base, cls).__init_subclass__(**options)  # type: ignore[arg-type]
            link(cls)

        for old, new in new_by_old.items():
            if old not in vars(base):
                setattr(base, old, vars(base)[new])
        link(base)
        for old, new in new_by_old.items():
            vars(base)[old].twin, vars(base)[new].twin = vars(base)[new], vars(base)[old]
        existing: list[type] = base.__subclasses__()
        for cls in existing:
            link(cls)
        base.__init_subclass__ = classmethod(init_subclass)  # type: ignore[assignment]
        return base

    return decorate


class _Name:
    """One name of a pair in one class. It gives the first definition by either name, from that class on in the MRO.

    Every subclass has its own, so `super()` only ever moves towards the base. An assignment to the class replaces
    one of the two, and the other then finds the assigned value. To `inspect` and `mock`, it looks like the function."""

    __slots__ = ("definition", "name", "other", "owner", "twin")

    def __init__(self, owner: type, name: str, other: str, definition: Any) -> None:
        self.owner, self.name, self.other, self.definition = owner, name, other, definition
        self.twin: _Name | None = None
        """In the decorated class, the descriptor of the other name."""

    def __get__(self, instance: object, cls: type | None = None) -> Any:
        if (
            type(instance) is self.owner
            and self.owner.__dict__.get(self.other, self) is self.twin
            and self.other not in instance.__dict__
        ):  # Nothing overrides either name.
            return MethodType(self.definition, instance)
        cls = cls or type(instance)
        # In a mixin, which unrelated classes may use too.
        if self.definition is None and not any(type(vars(x).get(self.other)) is _Name for x in cls.__mro__):
            return getattr(super(self.owner, cls if instance is None else instance), self.name)
        direct = cls is self.owner  # not through `super()`
        caller = sys._getframe(1).f_code
        if direct and instance is not None:
            assigned = vars(instance).get(self.other)
            if assigned is not None and getattr(assigned, "__code__", None) is not caller:
                return assigned
        found = None
        for name, each in self._definitions(cls):
            if direct and name == self.other and getattr(each, "__code__", None) is caller:
                found = None  # An override that calls the other name means the inherited method.
            elif found is None:
                found = each
        if instance is None and found is self.definition and type(found) is FunctionType:
            return self  # Saving the attribute and assigning it back then keeps the link.
        bind = getattr(type(found), "__get__", None)
        return bind(found, instance, cls) if bind else found

    def _definitions(self, cls: type) -> Iterator[tuple[str, Any]]:
        for each in cls.__mro__[cls.__mro__.index(self.owner) : -1]:
            members = vars(each)
            assigned = type(members.get(self.name)) is _Name and type(members.get(self.other)) is not _Name
            for name in (self.other, self.name) if assigned else (self.name, self.other):
                if (definition := _definition(members.get(name))) is not None:
                    yield name, definition

    def _function(self) -> Any:
        return self.definition or next((each for _, each in self._definitions(self.owner)), None)

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        return self._function()(*args, **kwargs)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._function(), name)

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return type(self._function())


def _definition(member: Any) -> Any:
    return member.definition if type(member) is _Name else member
