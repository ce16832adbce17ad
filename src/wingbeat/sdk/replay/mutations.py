"""Notices that a trace changes its arguments or variables. A replay or a recovery that skips it lacks those changes."""

from __future__ import annotations

import contextlib
import contextvars
import dis
import functools
import gc
import inspect
import itertools
import operator
import os
import pickle
import sys
import threading
import types
import zlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from ..runtime.fills import CONTAINERS, Scope, Variable, Write, changes_result, is_lazy, is_memo, is_own, write_to

VARIABLE_BYTES = 2**16
"""How much of a variable's pickle is compared, unless the trace may write to it. An argument is compared whole, because
the SDK serializes it for each call anyway."""
ASSIGNED_BYTES = 2**26
"""A larger variable counts as changed if the trace assigns to its items, so that each call need not read it."""
_WHOLE = sys.maxsize
MAX_FUNCTIONS, MAX_VARIABLES = 50, 100
MAX_ATTRIBUTES, MAX_DEPTH = 100, 3
"""Of the project's objects in one value, whose attributes are compared one by one."""
MAX_CELLS = 2**12
"""Of an array or data frame in a variable. A larger one is compared by its shape, and an array by a sample too."""
SAMPLED_CELLS = 64
_SCALARS = (types.NoneType, bool, int, float, str, bytes)
_ARRAYS = ("numpy", "pandas")
_DATA = (*_ARRAYS, "array", "collections", "datetime", "decimal", "fractions", "pathlib", "types", "uuid")
"""The packages whose objects are compared by their content even in a variable."""
_OUTPUTS = ("_io", "logging", "rich", "tqdm", "urllib3", "wingbeat")
"""The packages whose objects change when a task prints, logs or connects."""
MAX_CACHED = 10
"""Results of one cached function."""
_GENERATORS: dict[str, Callable[[Any], Any]] = {
    "random": lambda module: module.getstate(),
    "numpy.random": lambda module: module.get_state(legacy=False),
    "torch": lambda module: bytes(module.get_rng_state().tolist()),
}
_SETTINGS: dict[str, Callable[[Any], Any]] = {
    "os.getcwd()": lambda module: module.getcwd(),
    "decimal.getcontext()": lambda module: (module.getcontext().prec, module.getcontext().rounding),
    "locale.setlocale()": lambda module: module.setlocale(module.LC_ALL),
    "numpy.get_printoptions()": lambda module: module.get_printoptions(),
    "pandas.options": lambda module: repr(module.options.d),
    "torch.get_default_dtype()": lambda module: (module.get_default_dtype(), module.is_grad_enabled()),
}
"""State of the process that a function of a library changes. Each name begins with its module."""
_STATES: dict[str, Callable[[Any], Any]] = {
    "_hashlib.HASH": lambda value: value.digest(),
    "_io.BytesIO": lambda value: (value.tell(), value.getbuffer().nbytes),
    "_io.StringIO": lambda value: value.tell(),
    "asyncio.queues.Queue": lambda value: value.qsize(),
    "builtins.generator": lambda value: value.gi_frame and (value.gi_frame.f_lasti, dict(value.gi_frame.f_locals)),
    "itertools.count": repr,
    "random.Random": lambda value: value.getstate(),
    "torch.Tensor": lambda value: value.is_inference() or value._version,
    "torch.nn.parameter.Parameter": lambda value: value.is_inference() or value._version,
}
"""Of the types that have no public attributes for it."""
_SEEDED_INSIDE = -1
"""In place of a generator's state before a trace that seeds it."""
_Read = Callable[[], Any]
_Users = list[types.CodeType]
"""The trace's function, and the project's functions below it."""


class _Digest(NamedTuple):
    """The fingerprint of a value that is pickled for it."""

    checksum: int
    length: int
    is_partial: bool


class Changes(NamedTuple):
    """What a trace has done to its process."""

    argument: str
    variable: str
    """The first of each kind whose change a replay would lose; empty if there is none."""
    filled: list[str]
    """The lazy values and memos, such as `self.client`, which are made again when they are needed."""


class Place(NamedTuple):
    """An argument, a variable, or one attribute of the project's objects in them, as it was before a trace."""

    path: str
    variable: Variable
    value: Any
    holder: Any
    is_leaf: bool
    """Otherwise its attributes are places of their own."""


class _Part:
    """The state of a variable, an argument, or one attribute of the project's objects in them."""

    def __init__(
        self, variable: Variable, value: Any, holder: Any, users: _Users, *, is_argument: bool, is_leaf: bool
    ) -> None:
        """Unless it `is_leaf`, its attributes are parts of their own."""
        self.variable, self.value, self.holder = variable, value, holder
        self.is_leaf, self._is_argument = is_leaf, is_argument
        self._limit = _WHOLE if is_argument else VARIABLE_BYTES
        self.fingerprint = self._fingerprint(value) if is_leaf else type(value)
        if self._is_partial and (write := self._write(users)) is not Write.NONE:
            self._limit = ASSIGNED_BYTES if write is Write.ASSIGNED else _WHOLE
            self.fingerprint = self._fingerprint(value)
        self.size = len(value) if type(value) in CONTAINERS else None
        items = itertools.islice(value.items(), MAX_CELLS) if type(value) is dict else ()
        self._unset = [key for key, each in items if each is None]

    @property
    def _is_partial(self) -> bool:
        return isinstance(self.fingerprint, _Digest) and self.fingerprint.is_partial

    def equals(self, old: _Part) -> bool:
        """The fingerprint of a library's object has only some of its state, so another object is a change."""
        is_comparable = _is_data(self.value) or _attributes(self.value) is not None
        if self.fingerprint != old.fingerprint or not (is_comparable or self.value is old.value):
            return False
        if self._is_partial and self.value is not old.value:
            return bool(self._fingerprint(self.value, _WHOLE) == self._fingerprint(old.value, _WHOLE))
        return not (self._is_partial and self._limit == ASSIGNED_BYTES)

    def added_since(self, old: _Part) -> list[Any]:
        """The new values of a dict; empty if it has changed in another way too."""
        if type(self.value) is not dict or self.value is not old.value:
            return []
        items = list(self.value.items())
        earlier = dict(items[: old.size]) | dict.fromkeys(old._unset)
        if self._fingerprint(earlier) != old.fingerprint:
            return []
        return [each for _, each in items[old.size :]] + [self.value[key] for key in old._unset]

    def _write(self, users: _Users) -> Write:
        """Only for one is a large value worth reading. A memo only grows, and a mapped file outlives the process."""
        value = self.value
        if type(value).__name__ == "memmap":
            return Write.NONE
        write = write_to(self.variable, tuple(users), has_length=isinstance(value, CONTAINERS))
        if write is Write.NONE or type(value) is not dict:
            return write
        return Write.NONE if is_memo(self.variable, list(itertools.islice(value.values(), MAX_CACHED))) else write

    def _fingerprint(self, value: Any, limit: int = 0) -> Any:
        limit = limit or self._limit
        return _fingerprint(value, limit, is_argument=self._is_argument or (limit > VARIABLE_BYTES and _is_data(value)))


class _Watched:
    """An argument or a variable, with its parts as they were before the trace."""

    def __init__(self, variable: Variable, read: _Read, users: _Users, *, is_argument: bool = False) -> None:
        self.variable, self._read, self._users, self._is_argument = variable, read, users, is_argument
        self._before = self._parts()

    def places(self, users: _Users) -> Iterator[Place]:
        """Also the attributes that the project's objects lack, and that their methods or the trace assign."""
        for path, part in self._before.items():
            yield Place(path, part.variable, part.value, part.holder, part.is_leaf)
            if not part.is_leaf:
                kind = type(part.value)
                for name in _stored_attributes([*users, *_methods(kind)]) - set(_attributes(part.value) or ()):
                    yield Place(f"{path}.{name}", _attribute(name, kind, part.variable.code), None, part.value, True)

    def filled(self, users: list[types.CodeType]) -> list[str] | None:
        """The parts that were only filled; None if any has changed otherwise. `users` are the trace's functions."""
        now = self._parts()
        filled: list[str] = []
        for path, part in now.items():
            old = self._before.get(path)
            if (old and part.equals(old)) or path.startswith(tuple(f"{each}." for each in filled)):
                continue
            if not self._is_fill(old, part, users):
                return None
            filled.append(path)
        return filled if self._before.keys() <= now.keys() else None

    def _is_fill(self, old: _Part | None, new: _Part, users: list[types.CodeType]) -> bool:
        variable, value = new.variable, new.value
        if self._is_argument and new.holder is None:  # The caller has it under another name.
            return False
        if old is None and _is_cached(type(new.holder), variable.name):
            return not changes_result(users, variable.name, value)
        if old is not None and (added := new.added_since(old)) and is_memo(variable, added[:MAX_CACHED]):
            return True
        was_empty = old is None or old.value is None or old.size == 0
        if not was_empty or (type(value).__module__ == "sqlite3" and _changes_in_memory(value)):
            return False
        return is_lazy(variable, value, is_data=_is_data(value))

    def _parts(self) -> dict[str, _Part]:
        """By a path such as `agent.memory.items`. A holder comes before its attributes."""
        parts, seen = {}, set()
        pending = [(self.variable.name, self.variable, self._read(), None)]
        for path, variable, value, holder in pending:
            attributes = _attributes(value)
            is_deep = path.count(".") >= MAX_DEPTH or len(pending) + len(attributes or ()) > MAX_ATTRIBUTES
            is_leaf = attributes is None or (is_deep and id(value) not in seen)
            parts[path] = _Part(variable, value, holder, self._users, is_argument=self._is_argument, is_leaf=is_leaf)
            if attributes is None or id(value) in seen:
                continue
            seen.add(id(value))
            if is_leaf:
                continue
            for name, each in attributes.items():
                pending.append((f"{path}.{name}", _attribute(name, type(value), variable.code), each, value))
        return parts


class Snapshot:
    """Fingerprints of what one call of a trace can reach, taken before its body runs.

    Its variables are the captured ones, and the global ones that it or the project's functions below it mention.
    A change by another asyncio task during the call cannot be told from the trace's own."""

    def __init__(self, function: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        code = getattr(inspect.unwrap(function), "__code__", None)
        names = itertools.chain(code.co_varnames[: code.co_argcount] if code else (), itertools.repeat("*args"))
        arguments = [
            each for each in (*zip(names, args, strict=False), *kwargs.items()) if type(each[1]) not in _SCALARS
        ]
        self._code = code
        self._arguments = [
            _Watched(Variable(name, Scope.CAPTURED, code), functools.partial(_identity, value), [], is_argument=True)
            for name, value in arguments
        ]
        self._variables: list[_Watched] = []
        self._caches: list[tuple[str, Any, list[Any]]] = []
        """The cached functions that it mentions, by name, with the results that they had."""
        self._reach = _Reach(function, [type(value) for _, value in arguments])
        self._generators, self._settings = generator_states(), _settings()
        self._seeds = code is not None and any("seed" in name.split("_") for name in _names_in(code))
        variables: list[tuple[Variable, _Read]] = []
        with contextlib.suppress(Exception):  # A proxy object can raise anything when it is inspected.
            variables.extend(itertools.islice(self._reach.variables(), MAX_VARIABLES))
        users = [each.__code__ for each in self._reach.functions[:MAX_FUNCTIONS] if inspect.isfunction(each)]
        with contextlib.suppress(Exception):
            for variable, read in variables:
                self._variables.append(_Watched(variable, read, users))
            for name, getter in self._reach.cached.items():
                results = _cached_results(getter)
                self._caches.append((name, getter, results))
                kept = functools.partial(_identity, results[:MAX_CACHED])
                self._variables.append(_Watched(Variable(f"{name}()", Scope.CAPTURED, None), kept, users))

    def reaches(self, function: Any) -> bool:
        """Whether the trace's code mentions that function, directly or through the project's other functions."""
        return inspect.unwrap(function) in self._reach.functions

    def users(self) -> _Users:
        """Without the cached functions."""
        getters = [inspect.unwrap(getter) for _, getter, _ in self._caches]
        return [each.__code__ for each in self._reach.functions if inspect.isfunction(each) and each not in getters]

    def places_from(self, name: str, *, is_argument: bool) -> list[Place]:
        """Without those of the arguments, or of the variables in the trace's own body, that precede this one."""
        watched = itertools.dropwhile(
            lambda each: each.variable.name != name and each.variable.code is self._code,
            self._arguments if is_argument else self._variables,
        )
        return [place for each in watched for place in each.places(self.users())]

    def mentioned(self) -> set[str]:
        """The global names and attributes in the trace and in the project's functions below it."""
        return {name for each in self._reach.functions if inspect.isfunction(each) for name in _names_in(each.__code__)}

    def changes(self) -> Changes:
        users = self.users()
        filled: list[str] = []

        def lost(watched: list[_Watched]) -> list[str]:
            names = []
            for each in watched:
                if (parts := each.filled(users)) is None:
                    names.append(each.variable.name)
                filled.extend(parts or ())
            return names

        arguments = lost(self._arguments)
        variables = lost(self._variables)
        for name, getter, before in self._caches:  # A new result has no earlier state to compare.
            known = set(map(id, before))
            new = [each for each in _cached_results(getter) if id(each) not in known]
            if any(changes_result(users, name, each) for each in new[:MAX_CACHED]):
                variables.append(f"{name}()")
        variables += [name for name, value in _settings().items() if self._settings.get(name, value) != value]
        return Changes(next(iter(arguments), ""), next(iter(variables), ""), filled)

    def changed_generators(self) -> dict[str, int]:
        """Their states before the call, which are the only fingerprints that leave the process."""
        changed = [name for name, state in generator_states().items() if state != self._generators.get(name)]
        if self._seeds:
            return dict.fromkeys(changed, _SEEDED_INSIDE)
        if "random" in changed and not self._reach.mentions_random:  # The SDK draws for each request and stored file.
            changed.remove("random")
        return {name: self._generators[name] for name in changed if name in self._generators}


class SeededGenerators:
    """Tells whether skipping a trace changes later random numbers that would otherwise be the same in every process.

    A global generator is seeded once it is found in a state that it also had in another process."""

    def __init__(self) -> None:
        self._earlier: set[tuple[str, int]] = set()
        self._seeded: set[str] = set()

    def add(self, states: dict[str, int]) -> None:
        """`states` are from `Snapshot.changed_generators` in another process, here and below."""
        self._earlier.update(states.items())

    def change(self, states: dict[str, int]) -> str:
        """What the trace changes, or empty. Call it where the trace would start."""
        if not states:
            return ""
        self.add(states)
        self._seeded.update(name for name, state in generator_states().items() if (name, state) in self._earlier)
        seeded = [name for name, state in states.items() if name in self._seeded or state == _SEEDED_INSIDE]
        return f"the seeded generator of `{seeded[0]}`" if seeded else ""


def generator_states() -> dict[str, int]:
    """Checksums of the global random generators that have been imported."""
    states = {}
    for name, getter in _GENERATORS.items():
        with contextlib.suppress(KeyError, AttributeError):
            states[name] = zlib.crc32(pickle.dumps(getter(_loaded(name)), protocol=5))
    return states


def _loaded(name: str) -> types.ModuleType:
    """Raises KeyError also for the SDK's lazy modules, because reading any attribute would import them."""
    module = sys.modules[name]
    if type(module).__name__ == "_LazyModule":
        raise KeyError(name)
    return module


def _settings() -> dict[str, Any]:
    values = {}
    for name, getter in _SETTINGS.items():
        with contextlib.suppress(KeyError, AttributeError, OSError):
            values[name] = getter(_loaded(name.partition(".")[0]))
    return values


@functools.lru_cache(maxsize=1024)
def _names_in(code: types.CodeType) -> tuple[str, ...]:
    inner = (_names_in(each) for each in code.co_consts if isinstance(each, types.CodeType))
    return tuple(dict.fromkeys(itertools.chain(code.co_names, *inner)))


def _stored_attributes(codes: _Users) -> set[str]:
    names = set()
    for code in codes:
        names |= {each.argval for each in dis.get_instructions(code) if each.opname == "STORE_ATTR"}
        names |= _stored_attributes([each for each in code.co_consts if isinstance(each, types.CodeType)])
    return names


def _methods(kind: type) -> _Users:
    members = (member for each in _own_bases(kind) for member in vars(each).values())
    functions = (member.fget if isinstance(member, property) else member for member in members)
    return [inspect.unwrap(each).__code__ for each in functions if inspect.isfunction(each)]


def _content(cell: types.CellType) -> Any:
    with contextlib.suppress(ValueError):  # The variable has no value yet.
        return cell.cell_contents
    return None


class _Reach:
    """What a trace mentions, directly or through the project's functions. `variables` fills in the attributes."""

    def __init__(self, trace: Any, classes: list[type]) -> None:
        """`classes` are those of its arguments, whose methods it may call."""
        self.functions = [inspect.unwrap(trace)]
        self.cached: dict[str, Any] = {}
        self.mentions_random = False
        self._owners: dict[Any, None] = dict.fromkeys(base for each in classes for base in _own_bases(each))

    def variables(self) -> Iterator[tuple[Variable, _Read]]:
        seen: set[tuple[int, str]] = set()
        for function in itertools.islice(self.functions, MAX_FUNCTIONS):
            self.mentions_random = self.mentions_random or "random" in _names_in(function.__code__)
            for place, variable, read in _mentioned(function, self._owners):
                if (place, variable.name) not in seen:
                    seen.add((place, variable.name))
                    if (state := self._follow(variable.name, read)) is not None:
                        yield variable, state

    def _follow(self, name: str, read: _Read) -> _Read | None:
        """Returns how to read the state behind a name; None if it only stands for code."""
        value = read()
        if isinstance(value, types.ModuleType):
            self._owners[value] = None
            self.mentions_random = self.mentions_random or value is sys.modules.get("random")
            return None
        if isinstance(value, type):
            self._owners.update(dict.fromkeys(_own_bases(value)))
            return None
        if isinstance(value, property):
            value = value.fget
        if not inspect.isroutine(value):
            self._owners.update(dict.fromkeys(_own_bases(type(value))))
            return read
        if inspect.isfunction(inner := inspect.unwrap(getattr(value, "__func__", value))) and is_own(inner.__module__):
            self.functions.append(inner)
            self._owners[inner] = None
            if isinstance(value, functools._lru_cache_wrapper):
                self.cached[name] = value
        bound_to = getattr(value, "__self__", None)
        self.mentions_random = self.mentions_random or type(bound_to).__module__ == "random"
        if isinstance(bound_to, CONTAINERS) or _attributes(bound_to) is not None:  # as `rows.append` is
            return self._follow(name, functools.partial(_identity, bound_to))
        return None


def _identity(value: Any) -> Any:
    return value


def _cached_results(getter: Any) -> list[Any]:
    """The objects that a function with `functools.lru_cache` shares between its callers."""
    size = getter.cache_info().currsize
    held = [each for each in gc.get_referents(getter) if each is not type(getter)]
    if getter.cache_info().maxsize is None:
        results = next((list(itertools.islice(each.values(), MAX_CELLS)) for each in held if type(each) is dict), [])
    else:  # Each entry has its key, its result, and the type of its link.
        entries = [each for each in held if type(each) is not type or each.__name__ != "_lru_list_elem"]
        results = entries[1 : 2 * min(size, MAX_CELLS) : 2]
    return [each for each in results if type(each) not in _SCALARS]


def _own_bases(kind: type) -> list[type]:
    return [each for each in kind.__mro__ if is_own(each.__module__)]


def _mentioned(function: Any, owners: dict[Any, None]) -> Iterator[tuple[int, Variable, _Read]]:
    """Each variable with the identity of its holder. `owners` are modules and classes, to which the caller adds."""
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        yield id(cell), Variable(name, Scope.CAPTURED, code), functools.partial(_content, cell)
    names = _names_in(code)
    defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    if own := [each for each in defaults if isinstance(each, CONTAINERS)]:
        variable = Variable(f"{function.__name__}.__defaults__", Scope.CAPTURED, None)
        yield id(function), variable, functools.partial(_identity, own)
    for name in names:
        if name in function.__globals__:
            read = functools.partial(function.__globals__.get, name)
            yield id(function.__globals__), Variable(name, Scope.GLOBAL, code), read
    for owner, name in itertools.product(list(owners), names):
        if name in vars(owner):
            is_module = isinstance(owner, types.ModuleType)
            variable = Variable(name, Scope.GLOBAL, code) if is_module else _attribute(name, owner, code)
            yield id(owner), variable, functools.partial(vars(owner).get, name)


def _attribute(name: str, owner: Any, code: types.CodeType | None) -> Variable:
    return Variable(name, Scope.ATTRIBUTE, code, frozenset(each.__name__ for each in getattr(owner, "__mro__", ())))


def _attributes(value: Any) -> dict[str, Any] | None:
    """Of an object that is nothing but its attributes; None for any other."""
    kind = type(value)
    if kind in (types.SimpleNamespace, threading.local):
        return dict(vars(value))
    if not is_own(kind.__module__) or kind.__module__.startswith("wingbeat.") or isinstance(value, (type, *CONTAINERS)):
        return None
    if not hasattr(value, "__dict__"):
        return None
    return {**vars(value), **(getattr(value, "__pydantic_private__", None) or {})}


def _is_data(value: Any) -> bool:
    """As opposed to a client, a connection or a model."""
    is_record = hasattr(type(value), "__dataclass_fields__") or hasattr(type(value), "__pydantic_fields__")
    return is_record or type(value).__module__.partition(".")[0] in ("builtins", *_DATA)


class _Checksum:
    """A file that raises OverflowError once it has had `limit` bytes."""

    def __init__(self, limit: int) -> None:
        self.value, self.left = 0, limit

    def write(self, data: Any) -> None:
        part = pickle.PickleBuffer(data).raw()[: self.left]
        self.value = zlib.crc32(part, self.value)
        self.left -= len(part)
        if not self.left:
            raise OverflowError


class _Table(NamedTuple):
    """A list, tuple or dict whose values are records of one class. The pickler reads them without calling Python."""

    container: Any
    state_of: Callable[[Any], Any]

    def reduced(self) -> tuple[Any, ...]:
        if type(self.container) is dict:
            return tuple, (), None, None, zip(self.container, map(self.state_of, self.container.values()), strict=True)
        return tuple, (), None, map(self.state_of, self.container)


def _as_table(value: Any, limit: int) -> Any:
    """The value itself if it is none. Each row takes two of the `limit` bytes at least."""
    if type(value) not in (list, tuple, dict):
        return value
    kinds = set(map(type, itertools.islice(value.values() if type(value) is dict else value, limit // 2)))
    state_of = _state_of_records(kinds.pop()) if len(kinds) == 1 else None
    return _Table(value, state_of) if state_of else value


@functools.lru_cache(maxsize=256)
def _state_of_records(kind: Any) -> Callable[[Any], Any] | None:
    """Only for the project's dataclasses, models and named tuples, if each of their attributes counts."""
    names = [name for each in kind.__mro__ for name in vars(each)]
    if not is_own(kind.__module__) or issubclass(kind, (dict, list, set)) or any(_is_cached(kind, x) for x in names):
        return None
    if "__pydantic_private__" in names:
        return operator.attrgetter("__dict__", "__pydantic_private__")
    if "__dataclass_fields__" in names and "__slots__" not in names:
        return vars
    return tuple if issubclass(kind, tuple) and "__dict__" not in names else None


class _Pickler(pickle.Pickler):
    """Writes what counts as the state of a value. Its output is only compared, and cannot be loaded."""

    is_argument = False
    skips_arrays = False
    is_partial = False
    """It has left out the content of a large array."""

    def reducer_override(self, value: Any) -> Any:
        if value is tuple:
            return NotImplemented
        if type(value) is _Table:
            return value.reduced()
        if isinstance(value, (type, types.ModuleType)) or inspect.isroutine(value):
            return tuple, (getattr(value, "__name__", ""),)
        kind = type(value)
        package, attributes = kind.__module__.partition(".")[0], getattr(value, "__dict__", {})
        if package == "flyte":  # Reading a `DataFrame` changes it.
            return tuple, ()
        if package == "sqlite3":
            return tuple, (_changes_in_memory(getattr(value, "connection", value)),)
        if (state_of := _STATES.get(f"{kind.__module__}.{kind.__name__}")) is not None:
            return tuple, (), (state_of(value),)
        if package == "builtins" and hasattr(kind, "__length_hint__"):  # An iterator
            return tuple, (value.__length_hint__(),)
        if package in _ARRAYS and self.skips_arrays and getattr(value, "size", 0) > MAX_CELLS:
            self.is_partial = True
            return tuple, (value.shape, _sample(value))
        if is_own(kind.__module__) and attributes and not isinstance(value, (dict, list, set)):
            state = {name: each for name, each in attributes.items() if not _is_cached(kind, name)}
            return tuple, (), (state, getattr(value, "__pydantic_private__", None))
        if (self.is_argument and _can_reduce(value)) or package in _DATA or is_own(kind.__module__):
            return NotImplemented
        return tuple, (kind.__name__,), _public_state(value, package)


def _sample(array: Any) -> int:
    """A checksum of some numbers in a NumPy array. It shows a change to all of them, whoever makes it."""
    if type(array).__name__ != "ndarray" or array.dtype.kind not in "biufc":
        return 0
    return zlib.crc32(array.flat[:: array.size // SAMPLED_CELLS | 1].tobytes())


def _public_state(value: Any, package: str) -> list[Any]:
    """Of a library's object. The private attributes of clients and locks change with every use, so they count only
    behind a property that can be set, or as the items of a collection."""
    if package in _OUTPUTS:
        return []
    kind, attributes = type(value), getattr(value, "__dict__", {})
    is_collection = hasattr(kind, "__len__")
    state: list[Any] = []
    for name, each in attributes.items():
        if not name.startswith("_"):
            if not hasattr(kind, name):
                state.append((name, each))
        elif isinstance(getattr(kind, name[1:], None), property) and getattr(kind, name[1:]).fset:
            state.append((name, each, type(each) in _SCALARS or id(each)))
        elif is_collection and isinstance(each, CONTAINERS):
            state.append((name, each))
    if package == "torch":
        state += [attributes.get(name) for name in ("_parameters", "_buffers", "_modules")]
    if issubclass(kind, dict):
        state += itertools.islice(dict.items(value), MAX_CELLS)
    return state


def _changes_in_memory(connection: Any) -> int:
    """Of SQLite. The rows of a file outlive the process, and a rerun would add them twice."""
    with contextlib.suppress(Exception):  # It may be closed, or belong to another thread.
        with contextlib.closing(connection.cursor()) as cursor:
            cursor.row_factory = None
            _, _, file = cursor.execute("PRAGMA database_list").fetchone()
        return 0 if file else int(connection.total_changes)
    return 0


def _is_cached(kind: type, name: str) -> bool:
    return any(isinstance(vars(each).get(name), functools.cached_property) for each in kind.__mro__)


def _can_reduce(value: Any) -> bool:
    """A class may leave out of its pickle what cannot be pickled, such as a lock."""
    with contextlib.suppress(Exception):
        return bool(value.__reduce_ex__(5))
    return False


def _fingerprint(value: Any, limit: int, *, is_argument: bool) -> Any:
    if type(value) is contextvars.ContextVar:
        value = value.get(None)
    if type(value) in _SCALARS:
        return [value]  # In a list, a NaN equals itself.
    if value is os.environ:
        return dict(value)
    checksum = _Checksum(limit)
    pickler = _Pickler(checksum, protocol=5)
    pickler.is_argument, pickler.skips_arrays = is_argument, limit == VARIABLE_BYTES
    with contextlib.suppress(Exception):  # Pickling runs the code of its classes.
        pickler.dump(_as_table(value, limit))
    length = len(value) if issubclass(type(value), CONTAINERS) else 0
    return _Digest(checksum.value, length, pickler.is_partial or not checksum.left)
