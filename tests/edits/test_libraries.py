"""Code that real libraries, other programs and files reach. Each program is run before and after its edit."""

import importlib
import sys
import textwrap

import pytest
from tests.edits.test_comparison import edits

PIPE = """\
import flyte
env = flyte.TaskEnvironment("p")
SEEN = {{}}
{top}
@env.task
def first(name: str) -> str:
    return str({value})
"""
CALLED_AT_IMPORT = {
    "pydantic's subclass hook": """
        import pydantic
        class Rule(pydantic.BaseModel):
            @classmethod
            def __pydantic_init_subclass__(cls, **kw): SEEN[0] = cls().rate
        class Vat(Rule):
            rate: int = 111
    """,
    "attrs' subclass hook, in a mixin's base": """
        import attrs
        class Rule:
            @classmethod
            def __attrs_init_subclass__(cls): SEEN[0] = cls().rate
        class Mixin(Rule): ...
        @attrs.define
        class Vat(Mixin):
            rate: int = 111
    """,
    "a hook of the class itself": """
        import pydantic
        class Vat(pydantic.BaseModel):
            @classmethod
            def __get_pydantic_core_schema__(cls, source, handler):
                SEEN[0] = 111
                return handler(source)
    """,
    "a hook of a field's type": """
        import pydantic
        class Money:
            @classmethod
            def __get_pydantic_core_schema__(cls, source, handler):
                SEEN[0] = handler.field_name
                return handler(int)
        Amount = Money
        class Vat(pydantic.BaseModel):
            rate111: "Amount"
    """,
    "a lambda in a base's configuration": """
        import pydantic
        class Rule(pydantic.BaseModel):
            model_config = pydantic.ConfigDict(alias_generator=lambda name: SEEN.setdefault(name, name))
        class Vat(Rule):
            rate111: int
    """,
    "a lambda in a plain configuration": """
        import pydantic
        CONFIG = {"alias_generator": lambda name: SEEN.setdefault(name, name)}
        class Vat(pydantic.BaseModel):
            model_config = CONFIG
            rate111: int
    """,
    "a field transformer": """
        import attrs
        @attrs.define(field_transformer=lambda cls, fields: SEEN.update(k=fields[0].default) or fields)
        class Vat:
            rate: int = 111
    """,
    "a validator": """
        import pydantic, typing
        def note(value): SEEN[0] = value
        class Rule(pydantic.BaseModel):
            rate: typing.Annotated[int, pydantic.AfterValidator(note)]
        VAT = Rule(rate=111)
    """,
    "a default factory": """
        import dataclasses
        @dataclasses.dataclass
        class Rule:
            rate: int = dataclasses.field(default_factory=lambda: SEEN.setdefault(0, 111))
        VAT = Rule()
    """,
    "the members of an enumeration": """
        import enum
        class Rule(enum.Enum):
            def __init__(self, rate): SEEN[0] = rate
        class Taxes(Rule):
            VAT = 111
    """,
    "a descriptor": """
        class Column:
            def __set_name__(self, owner, name): SEEN[0] = name
        COLUMN = Column()
        class Vat:
            rate111 = COLUMN
    """,
    "a generic type": """
        class Box:
            def __class_getitem__(cls, size): SEEN[0] = size
        def unused(box: Box[111]): ...
    """,
    "a partial decorator": """
        import functools
        def note(key, function): SEEN[key] = function()
        @functools.partial(note, 0)
        def vat(): return 111
    """,
    "a partial sort key": """
        import functools
        def note(key, value): SEEN[key] = value
        ORDER = sorted([111], key=functools.partial(note, 0))
    """,
    "a sort key": "ORDER = sorted([111], key=lambda k: SEEN.setdefault(k, k))",
    "an unbound method": "VAT = dict.setdefault(SEEN, 0, 111)",
    "a default dictionary": "import collections\nSEEN = collections.defaultdict(int)\nVAT = SEEN[111]",
    "a partial call": "import functools\nnote = functools.partial(SEEN.setdefault, 0)\nVAT = note(111)",
}
UNUSED = "RATE = 111\ndef rate(): return RATE\n"
RATE = f"{UNUSED}@env.task\ndef other(): return rate()\n"
GROUP = "import click\n@click.group()\ndef cli(): ...\n"
APP = "import fastapi\napp = fastapi.FastAPI()\n"
REACHED = {
    **{name: (top, "SEEN", {}) for name, top in CALLED_AT_IMPORT.items()},
    "an entry point that a file names": (
        f"{RATE}from importlib.metadata import EntryPoint\nfrom pathlib import Path",
        "EntryPoint('a', Path('plugin.txt').read_text(), 'b').load()()",
        {"plugin.txt": "pipe:rate"},
    ),
    "a library, by a name in a file": (f"{RATE}import lib", "lib.get(name)()", {"a.yaml": "use: pipe:rate"}),
    "a library, by a name from a caller": (f"{RATE}import lib\nNAME = 'pipe:rate'", "lib.get(name)()", {}),
    "a library, by a computed name": (f"{RATE}import lib", "lib.get(f'pipe:{name[5:]}')()", {}),
    "a library, by an input of the run": (f"{UNUSED}import lib", "lib.get(name)()", {}),
    "a library, among subclasses": (
        f"{RATE}import lib\nclass Rule: ...\nclass Vat(Rule):\n    rate = RATE",
        "lib.kinds(Rule)[0].rate",
        {},
    ),
    "a query in a file": (
        f"{RATE}import pandas, pathlib",
        "pandas.DataFrame({'x': [200]}).query(pathlib.Path('filter.txt').read_text())",
        {"filter.txt": "x > @RATE"},
    ),
    "a query in an input": (
        f"{RATE}import pandas",
        "pandas.DataFrame({'x': [200]}).query('x > @' + name[5:].upper())",
        {},
    ),
    "a command of a group": (
        f"{GROUP}@cli.group()\ndef tax(): ...\n@tax.command()\ndef vat(): return 111",
        "cli(['tax', 'vat'], standalone_mode=False)",
        {},
    ),
    "a route of a router": (
        f"{APP}taxes = fastapi.APIRouter()\n@taxes.get('/111')\ndef vat(): ...\napp.include_router(taxes)",
        "app.openapi()",
        {},
    ),
    "a route of an alias": (f"{APP}same = app\n@same.get('/111')\ndef vat(): ...", "app.openapi()", {}),
    "a module that adds a route": (
        "import web, routes111",
        "web.app.openapi()",
        {"web.py": APP, "routes111.py": "import web\n@web.app.get('/')\ndef vat(): ...", "routes222.py": ""},
    ),
    "the description of a tool": (
        'from flyte.ai.agents import tool\n@tool\n@env.task\nasync def vat():\n    """111"""',
        "vat.description",
        {},
    ),
    "a file in a constant": ("import pathlib\nP = pathlib.Path('a.txt')", "P.read_text()", {"a.txt": "111"}),
    "a file in a replaced constant": (
        "import pathlib\nP = pathlib.Path('b.txt')\ndef move():\n    global P\n    P = pathlib.Path('a.txt')",
        "move() or P.read_text()",
        {"a.txt": "111"},
    ),
    "a file with a computed name": ("import pandas", "pandas.read_csv(name[5:] + '.csv')", {"rate.csv": "111"}),
    "a file in a folder": ("import pathlib", "[p.read_text() for p in pathlib.Path().glob('*.md')]", {"a.md": "111"}),
    "its own source": ("import pathlib\nSELF = pathlib.Path(__file__).resolve()  # 111", "SELF.read_text()", {}),
}
LIBRARY = "from pkgutil import resolve_name as get\nkinds = type.__subclasses__\n"


@pytest.fixture
def check(tmp_path, monkeypatch):
    def result(files, number):
        (folder := tmp_path / number).mkdir()
        for path, text in (files | {"lib.py": LIBRARY}).items():
            (folder / path).write_text(text.replace("111", number))
        with monkeypatch.context() as patch:
            patch.chdir(folder)
            patch.syspath_prepend(folder)
            patch.setattr("flyte._environment._ENVIRONMENT_REGISTRY", [])
            try:
                return importlib.import_module("pipe").first.func("pipe:rate")
            finally:
                for path in folder.glob("*.py"):
                    sys.modules.pop(path.stem, None)

    def check(top, value, others):
        files = {"pipe.py": PIPE.format(top=textwrap.dedent(top), value=value), **others}
        assert result(files, "111") != result(files, "222")
        assert edits(files, "111", "222").tasks["pipe", "first"].verdicts[-1].code

    return check


@pytest.mark.parametrize("way", REACHED)
def test_an_edit_that_changes_a_result_is_found(check, way):
    check(*REACHED[way])


@pytest.mark.parametrize(
    ("library", "rates", "value", "is_affected"),
    [
        ("duckdb", "pandas.DataFrame({'x': [111]})", "duckdb.sql(open('q.sql').read())", True),
        ("duckdb", "pandas.DataFrame({'x': [111]})", "duckdb.connect().execute(f'from {name}')", True),
        ("duckdb", "111", "duckdb.sql(name)", False),
        ("sqlite3", "pandas.DataFrame({'x': [111]})", "sqlite3.connect('db').execute(name)", False),
        ("statsmodels.formula.api", "111", "statsmodels.formula.api.ols(name, SEEN)", True),
        ("torch", "111", "torch.nn.ReLU().eval()", False),
    ],
)
def test_a_text_from_elsewhere_can_name_the_variables_that_its_library_looks_up(library, rates, value, is_affected):
    top = f"import pandas, {library}\nrates = {rates}\n@env.task\ndef other(): return rates"
    files = {"pipe.py": PIPE.format(top=top, value=value), "q.sql": "select x from rates"}
    assert bool(edits(files, "111", "222").tasks["pipe", "first"].verdicts[-1].code) is is_affected


@pytest.mark.usefixtures("starts_processes")
@pytest.mark.parametrize(
    ("top", "arguments", "others"),
    [
        (RATE, "'-m', 'job'", {"job.py": "from pipe import RATE\nprint(RATE)"}),
        ("@env.task\ndef last(): return 111", "'-c', 'import pipe as p; print(p.last.func())'", {}),
    ],
    ids=["a script", "a command"],
)
def test_so_is_one_that_another_program_imports_from_the_module_of_the_task(check, top, arguments, others):
    check(f"import subprocess, sys\n{top}", f"subprocess.check_output([sys.executable, {arguments}])", others)
