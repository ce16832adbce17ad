"""Notices that a trace changes its arguments or variables. A replay or a recovery that skips it lacks those changes."""

from __future__ import annotations

import collections
import contextlib
import contextvars
import dis
import functools
import gc
import inspect
import itertools
import os
import pickle
import sys
import types
import zlib
from collections.abc import Callable, Iterator
from typing import Any

ARGUMENT_BYTES, VARIABLE_BYTES = 2**26, 2**16
"""How much of a value's pickle is compared. The SDK serializes the arguments of each call anyway."""
MAX_FUNCTIONS, MAX_VARIABLES = 50, 100
MAX_CELLS = 2**12
"""Of an array or data frame in a variable. A larger one is compared by its shape."""
_SCALARS = (types.NoneType, bool, int, float, str, bytes)
_ARRAYS = ("numpy", "pandas")
_DATA = (*_ARRAYS, "array", "collections", "datetime", "decimal", "fractions", "pathlib", "types", "uuid")
"""The packages whose objects are compared by their content even in a variable."""
_OUTPUTS = ("_io", "logging", "rich", "tqdm", "urllib3", "wingbeat")
"""The packages whose objects change when a task prints, logs or connects."""
_ASSIGNMENTS = {dis.opmap["STORE_ATTR"], dis.opmap["STORE_SUBSCR"]}
_MUTATING = frozenset(
    {"add", "append", "appendleft", "clear", "discard", "extend", "insert", "pop", "popleft", "remove", "setdefault"}
    | {"sort", "update"}
)
_CONTAINERS = (list, dict, set, collections.deque)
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


class Snapshot:
    """Fingerprints of what one call of a trace can reach, taken before its body runs.

    Its variables are the captured ones, and the global ones that it or the project's functions below it mention.
    A change by another asyncio task during the call cannot be told from the trace's own."""

    def __init__(self, function: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        code = getattr(inspect.unwrap(function), "__code__", None)
        names = itertools.chain(code.co_varnames[: code.co_argcount] if code else (), itertools.repeat("*args"))
        self._arguments = [
            (name, value, _fingerprint(value, is_argument=True))
            for name, value in (*zip(names, args, strict=False), *kwargs.items())
            if type(value) not in _SCALARS
        ]
        self._variables: list[tuple[str, _Read, Any]] = []
        self._generators, self._settings = generator_states(), _settings()
        self._seeds = code is not None and any("seed" in name.split("_") for name in _names_in(code))
        with contextlib.suppress(Exception):  # A proxy object can raise anything when it is inspected.
            classes = [type(value) for _, value, _ in self._arguments]
            for name, read in itertools.islice(_variables(function, classes), MAX_VARIABLES):
                self._variables.append((name, read, _fingerprint(read())))

    def changed_argument(self) -> str:
        changed = (name for name, value, old in self._arguments if _fingerprint(value, is_argument=True) != old)
        return next(changed, "")

    def changed_variable(self) -> str:
        variables = (name for name, read, old in self._variables if _fingerprint(read()) != old)
        settings = (name for name, value in _settings().items() if self._settings.get(name, value) != value)
        return next(itertools.chain(variables, settings), "")

    def changed_generators(self) -> dict[str, int]:
        """Their states before the call, which are the only fingerprints that leave the process."""
        changed = [name for name, state in generator_states().items() if state != self._generators.get(name)]
        if self._seeds:
            return dict.fromkeys(changed, _SEEDED_INSIDE)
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
def _is_own(module: str) -> bool:
    """Whether it belongs to the project, and not to Python or a library."""
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    is_library = module.partition(".")[0] in sys.stdlib_module_names or "-packages/" in file
    return module == "__main__" or (bool(file) and not is_library)


@functools.lru_cache(maxsize=1024)
def _names_in(code: types.CodeType) -> tuple[str, ...]:
    inner = (_names_in(each) for each in code.co_consts if isinstance(each, types.CodeType))
    return tuple(dict.fromkeys(itertools.chain(code.co_names, *inner)))


def _content(cell: types.CellType) -> Any:
    with contextlib.suppress(ValueError):  # The variable has no value yet.
        return cell.cell_contents
    return None


def _variables(trace: Any, classes: list[type]) -> Iterator[tuple[str, _Read]]:
    """`classes` are those of its arguments, whose methods it may call."""
    functions = [inspect.unwrap(trace)]
    owners: dict[Any, None] = dict.fromkeys(base for each in classes for base in _own_bases(each))
    seen: set[tuple[int, str]] = set()
    cached: dict[str, Any] = {}
    for function in itertools.islice(functions, MAX_FUNCTIONS):
        for place, name, read in _mentioned(function, owners):
            if (place, name) in seen:
                continue
            seen.add((place, name))
            value = read()
            if isinstance(value, types.ModuleType):
                owners[value] = None
            elif isinstance(value, type):
                owners.update(dict.fromkeys(_own_bases(value)))
            elif inspect.isroutine(value):
                if inspect.isfunction(inner := inspect.unwrap(value)) and _is_own(inner.__module__):
                    functions.append(inner)
                    owners[inner] = None
                    if isinstance(value, functools._lru_cache_wrapper):
                        cached[f"{name}()"] = value
            else:
                owners.update(dict.fromkeys(_own_bases(type(value))))
                yield name, read
    if not cached:
        return
    getters = set(map(inspect.unwrap, cached.values()))
    users = [each.__code__ for each in functions if each not in getters]
    for name, getter in cached.items():
        yield name, functools.partial(_identity, _cached_results(getter)[:MAX_CACHED])
        yield name, functools.partial(_count_changeable, getter, users)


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


def _count_changeable(getter: Any, users: list[types.CodeType]) -> int:
    """A result that is new in the cache has no earlier state to compare, so it counts if `users` may change it."""
    count = 0
    for result in _cached_results(getter):
        members = (
            vars(base).get(name) for base in _own_bases(type(result)) for code in users for name in _names_in(code)
        )
        codes = [*users, *(each.__code__ for each in members if inspect.isfunction(each))]
        parts = getattr(result, "__dict__", {}).values() if _is_own(type(result).__module__) else ()
        assigns = any(not _ASSIGNMENTS.isdisjoint(code.co_code[::2]) for code in codes)
        mutates = any(not _MUTATING.isdisjoint(_names_in(code)) for code in codes)
        count += assigns or (mutates and any(isinstance(each, _CONTAINERS) for each in (result, *parts)))
    return count


def _own_bases(kind: type) -> list[type]:
    return [each for each in kind.__mro__ if _is_own(each.__module__)]


def _mentioned(function: Any, owners: dict[Any, None]) -> Iterator[tuple[int, str, _Read]]:
    """Each variable with the identity of its holder. `owners` are modules and classes, to which the caller adds."""
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        yield id(cell), name, functools.partial(_content, cell)
    names = _names_in(function.__code__)
    defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    if own := [each for each in defaults if isinstance(each, _CONTAINERS)]:
        yield id(function), f"{function.__name__}.__defaults__", functools.partial(_identity, own)
    for name in names:
        if name in function.__globals__:
            yield id(function.__globals__), name, functools.partial(function.__globals__.get, name)
    for owner, name in itertools.product(list(owners), names):
        if name in vars(owner):
            yield id(owner), name, functools.partial(vars(owner).get, name)


class _Checksum:
    """A file that raises OverflowError once it has had `limit` bytes."""

    def __init__(self, limit: int) -> None:
        self.value, self._left = 0, limit

    def write(self, data: Any) -> None:
        part = pickle.PickleBuffer(data).raw()[: self._left]
        self.value = zlib.crc32(part, self.value)
        self._left -= len(part)
        if not self._left:
            raise OverflowError


class _Pickler(pickle.Pickler):
    """Writes what counts as the state of a value. Its output is only compared, and cannot be loaded."""

    is_argument = False

    def reducer_override(self, value: Any) -> Any:
        if value is tuple:
            return NotImplemented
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
        if package in _ARRAYS and not self.is_argument and getattr(value, "size", 0) > MAX_CELLS:
            return tuple, (value.shape,)
        if _is_own(kind.__module__) and attributes and not isinstance(value, (dict, list, set)):
            state = {name: each for name, each in attributes.items() if not _is_cached(kind, name)}
            return tuple, (), (state, getattr(value, "__pydantic_private__", None))
        if (self.is_argument and _can_reduce(value)) or package in _DATA or _is_own(kind.__module__):
            return NotImplemented
        return tuple, (kind.__name__,), _public_state(value, package)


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
        elif is_collection and isinstance(each, _CONTAINERS):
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


def _fingerprint(value: Any, *, is_argument: bool = False) -> Any:
    if type(value) is contextvars.ContextVar:
        value = value.get(None)
    if type(value) in _SCALARS:
        return [value]  # In a list, a NaN equals itself.
    if value is os.environ:
        return dict(value)
    checksum = _Checksum(ARGUMENT_BYTES if is_argument else VARIABLE_BYTES)
    pickler = _Pickler(checksum, protocol=5)
    pickler.is_argument = is_argument
    with contextlib.suppress(Exception):  # Pickling runs the code of its classes.
        pickler.dump(value)
    return id(value), checksum.value, len(value) if issubclass(type(value), (list, dict, set)) else 0
