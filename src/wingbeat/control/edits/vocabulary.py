"""What is known about code outside the bundle. A pattern matches a dotted name and everything below it.

A name that is missing from `PURE` only costs reuse. One that is missing from the other lists can cause a wrong reuse.
"""

from __future__ import annotations

import enum
import fnmatch
import re


class Reach(enum.Enum):
    """What code can depend on besides the names that it mentions."""

    SOURCE = "reads source files"
    EVERYTHING = "can reach any code"
    SCRIPTS = "starts other programs"
    DEFINITIONS = "unpickles objects"


def _names(patterns: str) -> re.Pattern[str]:
    """`package: a b` stands for `package.a package.b`, until the end of its line."""
    lines = [line.strip().rpartition(": ") for line in patterns.splitlines()]
    names = [f"{package}.{name}" if package else name for package, _, line in lines for name in line.split()]
    return re.compile("|".join(fnmatch.translate(each) for name in names for each in (name, f"{name}.*")))


PURE = _names("""
    abc base64 contextlib.contextmanager contextlib.asynccontextmanager copy dataclasses datetime decimal.Decimal enum
    fractions hashlib math os.path pathlib.Path pathlib.PurePath re string textwrap typing typing_extensions
    zoneinfo.ZoneInfo
    builtins: abs all any bool bytes classmethod complex dict divmod enumerate filter float format frozenset int
    builtins: isinstance issubclass len list map max min object ord chr pow print property range repr reversed round set
    builtins: slice sorted staticmethod str sum tuple zip __name__ __file__ *Error *Exception *Warning
    collections: abc namedtuple Counter OrderedDict
    functools: cache cached_property lru_cache partial singledispatch total_ordering wraps
    json: dumps loads
    logging: getLogger DEBUG INFO WARNING ERROR
    os: cpu_count getenv environ.get
    time: monotonic perf_counter time
    flyte.[A-Z]* flyte.trace flyte.errors flyte.io.File flyte.io.Dir flyte.io.DataFrame flyte.remote.Task.get
    flyteplugins.*.[A-Z]* kubernetes.client.V1* structlog.get_logger
    attr.s attr.ib attrs backoff msgspec.Struct numba.jit numba.njit jax.jit pydantic tenacity
    numpy: arange array dtype float32 float64 int32 int64 linspace ones zeros
    pandas: DataFrame Series Timedelta Timestamp
    torch: compile device inference_mode no_grad nn.Module utils.data.Dataset
""")
"""Calling these, deriving from them or decorating with them changes nothing that other code can see."""

PURE_METHODS = _names("""
    absolute capitalize clone clone_with copy count debug decode encode endswith error exists format get index info
    items join joinpath keys lower lstrip read_bytes read_text removeprefix removesuffix resolve rsplit rstrip split
    splitlines startswith strip title total_seconds upper values warning with_*
""")
OUTPUT = frozenset({"debug", "error", "info", "print", "warning"})
"""The calls that are harmless although their result is not used."""
ITERATORS = _names("builtins: enumerate filter map reversed zip\nre.finditer")
"""Pure, but reading the result changes it."""

WRITERS = _names("""
    add append clear discard extend insert pop popitem remove reverse sort update
    *seed* chdir putenv set[A-Z_]* setattr setdefault setlocale
""")
"""Functions and methods that change the object or module that they belong to."""

REACHES = {
    Reach.SOURCE: _names("inspect.getsource* inspect.findsource inspect.get*file linecache tokenize.open"),
    Reach.EVERYTHING: _names("""
        __main__ code gc.get_* hydra importlib.import_module importlib.reload importlib.util importlib.machinery
        importlib.__import__ mock pkgutil pydoc pytest runpy unittest zipimport
        builtins: __builtins__ __import__ __loader__ __spec__ eval exec globals
        inspect: currentframe getclosurevars getmodule getouterframes stack trace
        pydantic.ImportString sys._getframe sys.meta_path sys.modules yaml.unsafe_load* yaml.UnsafeLoader yaml.Loader
    """),
    Reach.SCRIPTS: _names("""
        asyncio.create_subprocess_* asyncio.subprocess os.exec* os.popen os.posix_spawn* os.spawn* os.system
        pexpect plumbum sh subprocess sys.executable
    """),
    Reach.DEFINITIONS: _names("""
        cloudpickle dill joblib.load jsonpickle marshal mlflow.*.load_model pandas.read_pickle
        pickle.load* pickle.Unpickler shelve torch.load
    """),
}
GATEWAYS = frozenset({"builtins", "gc", "importlib", "inspect", "sys"})
"""Modules that can reach any code when they are passed around, as in `getattr(sys, name)`."""
REFLECTION = frozenset({"__builtins__", "__globals__", "__subclasses__", "f_back", "f_globals", "f_locals"})
"""Attributes that lead to any code."""
SEARCH_PATH = _names("sys.path site.addsitedir")

SETTINGS = frozenset(
    {"depends_on", "description", "docs", "interruptible", "queue", "resources", "retries", "timeout", "triggers"}
)
"""Arguments of an environment, a task or `override` that do not change what a successful task returns."""
SETTING_TYPES = _names("flyte.[A-Z]* datetime.timedelta")
ENVIRONMENT_MEMBERS = frozenset({"add_dependency", "clone_with", "env_vars", "image", "name", "task"})
"""The others may lead to all tasks of the environment."""
