"""What is known about code outside the bundle.

A name that no list has may do anything at import. Outside the standard library, it may also load code by name. So a
missing name only costs reuse, except in `_REACHES`, which has to cover the standard library. No list says what reads
files: any code may, and only observation knows better.
"""

from __future__ import annotations

import enum
import re
import sys
from functools import lru_cache
from typing import NamedTuple


class Reach(enum.IntEnum):
    """What code can depend on besides the names that it mentions and the bundle's data files."""

    SOURCE = enum.auto()
    """It reads source files."""
    EVERYTHING = enum.auto()
    SCRIPTS = enum.auto()
    """It starts other programs."""
    DEFINITIONS = enum.auto()
    """It unpickles objects."""
    LIBRARY = enum.auto()
    """It uses a library that may load code by name."""


class Names:
    """Dotted names, each with everything below it. `*` is any text, and `package: a b` stands for
    `package.a package.b`, until the end of its line."""

    def __init__(self, patterns: str) -> None:
        lines = [line.strip().rpartition(": ") for line in patterns.splitlines()]
        names = [f"{package}.{name}" if package else name for package, _, line in lines for name in line.split()]
        self._exact = {name for name in names if "*" not in name}
        wild = (name.replace(".", r"\.").replace("*", ".*") for name in names if "*" in name)
        self._wild = re.compile("|".join(wild))

    def __contains__(self, name: str) -> bool:
        while name:
            if name in self._exact or self._wild.fullmatch(name):
                return True
            name = name.rpartition(".")[0]
        return False


ENVIRONMENTS = frozenset({"flyte.TaskEnvironment", "flyte.clustered.ClusteredTaskEnvironment"})
ENTRY_POINTS = Names("""
    click.command click.group click.Group rich_click.command rich_click.group typer.Typer
    fastapi.APIRouter fastapi.FastAPI flask.Blueprint flask.Flask flyte.*AppEnvironment
""")
"""They make an object that alone leads to the functions that are registered with it."""
REGISTERING = Names("""
    add_api_route add_command add_middleware add_typer api_route callback command delete errorhandler exception_handler
    get group head include_router middleware mount on_event on_shutdown on_startup options patch post put route server
    websocket
""")
"""Their methods that only store their arguments."""

_CLICK = "Choice DateTime File FloatRange IntRange Path argument option pass_context pass_obj version_option"
_STORES = Names(f"""
    attr.Factory attr.field attr.ib attrs.Factory attrs.field dataclasses.field msgspec.field functools.partial
    click: {_CLICK}
    rich_click: {_CLICK}
    typer: Argument Option
    fastapi: Body Cookie Depends File Form Header Path Query Security
    pydantic: AfterValidator BeforeValidator PlainSerializer PlainValidator PrivateAttr WrapValidator
    flyte: ai.agents.tool ai.*.[A-Z]* app.[A-Z]* clustered.[A-Z]* extras.ContainerTask notify.[A-Z]* syncify.syncify
    flyte.sandbox: ImageConfig create orchestrator_from_str
    flyteplugins.*.function_tool
""")
"""Pure, and they keep their arguments without calling them."""
STORED_ARGUMENTS = frozenset({"default_factory"})
"""The same, for these arguments of whatever is pure."""

_PURE = Names("""
    abc: ABC ABCMeta abstractmethod
    base64 fractions hashlib math os.path pathlib re string textwrap datetime decimal.Decimal zoneinfo.ZoneInfo
    asyncio: Event Lock Semaphore
    builtins: abs all any bool bytes classmethod complex dict divmod enumerate filter float format frozenset int
    builtins: isinstance issubclass len list map max min object ord chr pow print property range repr reversed round set
    builtins: slice sorted staticmethod str sum tuple zip __name__ __file__ *Error *Exception *Warning
    collections: abc namedtuple defaultdict deque Counter OrderedDict
    contextlib.contextmanager contextlib.asynccontextmanager contextvars.ContextVar copy.copy copy.deepcopy
    dataclasses: InitVar KW_ONLY asdict astuple dataclass fields replace
    enum: Enum Flag IntEnum IntFlag StrEnum auto unique
    functools: cache cached_property lru_cache singledispatch total_ordering wraps
    importlib.metadata.version importlib.metadata.PackageNotFoundError importlib.util.find_spec
    json: dumps loads
    logging: getLogger DEBUG INFO WARNING ERROR
    os: cpu_count getcwd getenv environ.get
    threading: Event Lock RLock Semaphore
    time: monotonic perf_counter time
    typing: [A-Z]* cast final get_args get_origin overload override runtime_checkable
    typing_extensions: [A-Z]* final overload override runtime_checkable
    flyte.[A-Z]* flyte.trace flyte.errors flyte.io.[A-Z]* flyte.remote.Task.get
    flyteplugins.*.[A-Z]* kubernetes.client.V1* structlog.get_logger
    attr: s dataclass define frozen
    attrs: asdict converters define evolve frozen mutable validators
    backoff: constant expo on_exception on_predicate
    pydantic: BaseModel ConfigDict Field RootModel SecretStr ValidationError computed_field dataclasses.dataclass
    pydantic: AliasChoices StringConstraints TypeAdapter alias_generators confloat conint conlist constr validate_call
    pydantic: field_serializer field_validator model_serializer model_validator root_validator validator
    pydantic: *Float *Int *Url EmailStr
    tenacity: before_sleep_log retry retry_* stop_* wait_*
    msgspec.Struct numba.jit numba.njit jax.jit
    numpy: arange array dtype float32 float64 int32 int64 linspace ones zeros
    pandas: DataFrame Series Timedelta Timestamp
    torch: compile device inference_mode no_grad nn.Module utils.data.Dataset
""")
"""Calling these, deriving from them or decorating with them changes nothing that other code can see, except through
the user's code that they are given. That is judged by itself: their arguments, and the hooks of classes."""
_CLASS_METHOD = re.compile(r"(?:builtins\.\w+|.*\.(?:[A-Z]\w*|defaultdict|deque|validators))\.(?P<name>[a-z_]\w*)")
_CONSTRUCTORS = Names("""
    cwd daily from* ge gt home hourly in_ instance_of le lt maketrans minutely monthly now optional today utc weekly
""")
"""Pure when called on a pure class. Others may change their argument, as `list.append(ITEMS, 1)` does."""
PURE_METHODS = Names("""
    absolute as_posix capitalize clone clone_with copy count debug decode encode endswith error exists format get index
    info items join joinpath keys lower lstrip read_bytes read_text removeprefix removesuffix resolve rsplit rstrip
    split splitlines startswith strip title total_seconds upper values warning with_*
""")
OUTPUT = frozenset({"debug", "error", "info", "print", "warning"})
"""The calls that are harmless although their result is not used."""
ITERATORS = Names("builtins: enumerate filter map reversed zip\nre.finditer")
"""Pure, but reading the result changes it."""

INSTANCE_METHODS = Names("""
    __abs__ __add__ __aenter__ __aexit__ __aiter__ __and__ __anext__ __attrs_post_init__ __attrs_pre_init__ __await__
    __bool__ __call__ __contains__ __copy__ __deepcopy__ __del__ __delattr__ __delitem__ __enter__ __eq__ __exit__
    __float__ __format__ __ge__ __get__ __getattr__ __getitem__ __getstate__ __gt__ __hash__ __iadd__ __index__ __init__
    __int__ __iter__ __le__ __len__ __lt__ __match_args__ __matmul__ __mul__ __ne__ __neg__ __new__ __next__ __or__
    __post_init__ __radd__ __reduce__ __repr__ __reversed__ __rmul__ __set__ __setattr__ __setitem__ __setstate__
    __slots__ __str__ __sub__ __truediv__ _missing_ model_dump model_dump_json model_post_init
""")
"""The special names that are not called when a class is defined, derived from, or used as a type."""
MEMBER_METHODS = frozenset({"__eq__", "__hash__", "__init__", "__new__", "__post_init__", "__setattr__"})
"""Those of them that are called when an enumeration is defined."""

_NO_LOADING = Names("""
    aiofiles dotenv flyte httpx matplotlib numpy pandas polars pyarrow requests scipy sklearn torch tqdm yaml
""")
"""They import the user's code only where `_REACHES` says so."""

_REACHES = {
    Reach.SOURCE: Names("""
        inspect.getsource* inspect.findsource inspect.get*file inspect.getcomments linecache tokenize.open
    """),
    Reach.EVERYTHING: Names("""
        __main__ bdb cProfile.run* code concurrent.interpreters doctest gc.get_* imp importlib pdb
        pkgutil profile.run* pydoc runpy timeit.Timer timeit.repeat timeit.timeit trace unittest zipimport
        builtins: __builtins__ __import__ __loader__ __spec__ eval exec globals
        inspect: currentframe getclosurevars getmodule getouterframes stack trace
        sys: _current_frames _getframe meta_path modules path_hooks
        hydra importlib_metadata mock pkg_resources pluggy pytest stevedore torch.hub
        pydantic*.ImportString pydantic*.PyObject
        yaml: FullLoader Loader UnsafeLoader CLoader CFullLoader CUnsafeLoader full_load* unsafe_load*
        *.import_from_string *.import_module *.import_object *.import_string *.load_object *.symbol_by_name
    """),
    Reach.SCRIPTS: Names("""
        asyncio.create_subprocess_* asyncio.subprocess os.exec* os.popen os.posix_spawn* os.spawn* os.system pty
        subprocess sys.executable anyio.open_process anyio.run_process flyte.run_python_script invoke nbclient papermill
        pexpect plumbum psutil.Popen sh torch.distributed.launcher torch.distributed.run
    """),
    Reach.DEFINITIONS: Names("""
        _pickle cloudpickle dill joblib.load jsonpickle marshal mlflow.*.load_model pandas.read_pickle
        pickle.load* pickle.Unpickler shelve torch.load
    """),
    Reach.LIBRARY: Names("logging.config"),
}
EVALUATING = {
    "pandas": frozenset({"eval", "query"}),
    "numexpr": frozenset({"evaluate"}),
    **dict.fromkeys(
        ("formulaic", "patsy", "statsmodels"),
        frozenset({"dmatrices", "dmatrix", "from_formula", "glm", "logit", "mixedlm", "model_matrix", "ols", "wls"}),
    ),
}
"""By library: the functions and methods whose first argument is a text that can name their caller's variables."""
FINDING_TABLES = dict.fromkeys(("duckdb", "polars"), frozenset({"execute", "executemany", "query", "sql", "table"}))
"""The same, where those variables are frames or arrays."""
TAKING_CODE = frozenset[str]().union(*EVALUATING.values(), *FINDING_TABLES.values())
_GATEWAYS = frozenset({"builtins", "gc", "inspect", "sys"})
"""Modules that can reach any code when they are passed around, as in `getattr(sys, name)`."""
REFLECTION = frozenset({"__builtins__", "__globals__", "__subclasses__", "f_back", "f_globals", "f_locals"})
"""Attributes that lead to any code."""
NAMESPACES = frozenset({"builtins.dir", "builtins.locals", "builtins.vars"})
"""They do so outside functions."""
SEARCH_PATH = Names("sys.path site.addsitedir")
PATH_FUNCTIONS = frozenset({"builtins.str", "os.path.abspath", "os.path.join", "os.path.realpath", "pathlib.Path"})
BUNDLE_FOLDERS = frozenset({"builtins.__file__", "os.curdir", "os.getcwd", "pathlib.Path.cwd"})

SETTINGS = frozenset(
    {"depends_on", "description", "docs", "interruptible", "queue", "resources", "retries", "timeout", "triggers"}
)
"""Arguments of an environment, a task or `override` that do not change what a successful task returns."""
ENVIRONMENT_ARGUMENTS = frozenset({"env_vars", "plugin_config", "pod_template", "secrets"})
SETTING_TYPES = Names("flyte.[A-Z]* flyte.app.[A-Z]* flyte.*AppEnvironment datetime.timedelta")
ENVIRONMENT_TYPES = Names("flyte: Image PodTemplate Resources Secret")
ENVIRONMENT_MEMBERS = frozenset({"add_dependency", "clone_with", "env_vars", "image", "name", "task"})
"""The others may lead to all tasks of the environment."""


RUN_ATTRIBUTES = frozenset(
    {"action", "code_bundle", "output_path", "raw_data_path", "run_base_dir", "run_name", "run_start_time", "version"}
)
"""Those of `flyte.ctx()` that differ between runs."""


class Traits(NamedTuple):
    pure: bool
    stores: bool
    """Whether it keeps its arguments without calling them."""
    reach: Reach | None


@lru_cache(maxsize=1 << 16)
def traits_of(name: str) -> Traits:
    package = name.partition(".")[0]
    library = "" if package in sys.stdlib_module_names else package
    stores = name in _STORES or name in ENTRY_POINTS
    pure = is_listed = stores or name in _PURE
    if is_listed and (method := _CLASS_METHOD.fullmatch(name)):
        stores, word = False, method["name"]
        pure = word != "from_task" and (word in _CONSTRUCTORS or word in PURE_METHODS)
    return Traits(pure, stores, _reach_of(name, library, is_listed))


def _reach_of(name: str, library: str, is_listed: bool) -> Reach | None:
    if name in _GATEWAYS:
        return Reach.EVERYTHING
    if is_listed or name.startswith("importlib.resources"):
        return None
    for reach, names in _REACHES.items():
        if name in names:
            return reach
    return Reach.LIBRARY if library and name not in _NO_LOADING else None
