"""Pieces of workflows as people write them. They say what can change, and know nothing of how a recovery decides.

In the sources, `$n` makes names unique, `$k` is the constant that an edit changes, and `$deployed` is the name of a
separately deployed task. A body is part of a task that has the numbers `x` and `scale`, and gives `x` a new value.

Every write to outside data must be safe to repeat, and no step may read what only an earlier run has written.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Pattern:
    definitions: str
    body: str
    changes: tuple[str, ...] = ("edit",)
    """Those that can affect it, besides other inputs."""
    imports: tuple[str, ...] = ()
    pure: bool = True
    """Whether its tasks, and a task around its body, may be cached."""


STEP = """
@env.task
async def step$n(x: int) -> int:
    return x + $k
"""
TABLE = """
def table$n():
    connection = sqlite3.connect(f"{OUTSIDE}/table$n.db", isolation_level=None)
    connection.execute("CREATE TABLE IF NOT EXISTS rows (id PRIMARY KEY, value)")
    return connection

@env.task
async def extract$n(x: int) -> str:
    table$n().execute("REPLACE INTO rows VALUES (1, ?)", (x + $k,))
    return "rows"

@env.task
async def total$n(name: str) -> int:
    return table$n().execute(f"SELECT sum(value) FROM {name}").fetchone()[0]
"""
SHELF = """
@env.task
async def fill$n() -> int:
    with shelve.open(f"{OUTSIDE}/shelf$n") as shelf:
        shelf["stock"] = 1
    return 1

@env.task
async def add$n(x: int) -> int:
    with shelve.open(f"{OUTSIDE}/shelf$n") as shelf:
        shelf["delivery"] = x
    return 1

@env.task
async def stock$n() -> int:
    with shelve.open(f"{OUTSIDE}/shelf$n") as shelf:
        return sum(shelf.values())
"""
EXPORT = """
@env.task
async def export$n(x: int) -> flyte.io.File:
    pathlib.Path("rows$n.txt").write_text(str(x + $k))
    return await flyte.io.File.from_local("rows$n.txt")
"""
LATEST = 'flyte.remote.Task.get("$deployed", auto_version="latest")'

PATTERNS = {
    "task": Pattern(STEP, "x = await step$n(x)"),
    "fan-out": Pattern(STEP, "x = sum(await asyncio.gather(step$n(x), step$n(1), step$n(1)))"),
    "table": Pattern(TABLE, "x = await total$n(await extract$n(x))", imports=("sqlite3",), pure=False),
    "table between parents": Pattern(
        TABLE
        + """
@env.task
async def load$n(x: int) -> None:
    await extract$n(x)

@env.task
async def summary$n() -> int:
    return await total$n("rows")
""",
        "await load$n(x)\nx = await summary$n()",
        imports=("sqlite3",),
        pure=False,
    ),
    "table from a trace": Pattern(
        TABLE
        + """
@flyte.trace
async def store$n(x: int):
    table$n().execute("REPLACE INTO rows VALUES (1, ?)", (x + $k,))
""",
        'await store$n(x)\nx = await total$n("rows")',
        imports=("sqlite3",),
        pure=False,
    ),
    "two writers": Pattern(
        SHELF,
        "await fill$n()\nawait add$n(x + $k)\nx = await stock$n()",
        imports=("shelve",),
        pure=False,
    ),
    "added call": Pattern(
        SHELF,
        "await fill$n()\nif $k > 100:\n    await add$n(5)\nx += await stock$n()",
        imports=("shelve",),
        pure=False,
    ),
    "settings from the parent": Pattern(
        """
@env.task
async def train$n() -> int:
    return int(pathlib.Path(OUTSIDE, "epochs$n").read_text())
""",
        'with open(f"{OUTSIDE}/epochs$n", "w") as file:\n    print(x + $k, file=file)\nx = await train$n()',
        pure=False,
    ),
    "generator in a trace": Pattern(
        """
DICE$n = random.Random($k)

@flyte.trace
async def roll$n() -> int:
    return DICE$n.randrange(1000)
""",
        "x += await roll$n() + DICE$n.randrange(1000)",
        imports=("random",),
    ),
    "file": Pattern(
        EXPORT
        + """
@env.task
async def read$n(file: flyte.io.File) -> int:
    return int(pathlib.Path(await file.download()).read_text())
""",
        "x = await read$n(await export$n(x))",
        ("edit", "lost files"),
    ),
    "downloaded file": Pattern(
        EXPORT
        + """
@flyte.trace
async def summarize$n(path: str) -> int:
    return int(pathlib.Path(path).read_text())
""",
        'await (await export$n(x)).download("copy$n.txt")\nx = await summarize$n("copy$n.txt")',
        ("edit", "lost files"),
    ),
    "frame": Pattern(
        """
@pandas.api.extensions.register_dataframe_accessor("taxed$n")
class Taxed$n:
    def __init__(self, frame):
        self.total = int(frame.price.sum()) + $k

@env.task
async def prices$n(x: int) -> pandas.DataFrame:
    return pandas.DataFrame({"price": [x, 2]})

@env.task
async def bill$n(frame: pandas.DataFrame) -> int:
    return frame.taxed$n.total
""",
        "x = await bill$n(await prices$n(x))",
        ("edit", "lost files"),
        ("pandas",),
    ),
    "context variable": Pattern(
        """
MODEL$n = contextvars.ContextVar("model")

@flyte.trace
async def ask$n() -> int:
    return MODEL$n.get() + $k
""",
        "MODEL$n.set(x + scale)\nx = await ask$n()",
        imports=("contextvars",),
    ),
    "cached settings": Pattern(
        """
class Settings$n(pydantic.BaseModel):
    model: int = 0
    offset: int = $k

@functools.cache
def settings$n():
    return Settings$n()

@flyte.trace
async def ask$n() -> int:
    return settings$n().model + settings$n().offset
""",
        "chosen = settings$n()\nchosen.model = x\nx = await ask$n()",
        imports=("functools", "pydantic"),
    ),
    "custom context": Pattern(
        """
@flyte.trace
async def here$n() -> int:
    return int(flyte.get_custom_context()["tenant"])

@env.task
async def there$n() -> int:
    return int(flyte.get_custom_context()["tenant"]) + $k
""",
        "with flyte.custom_context(tenant=str(x)):\n    x = await there$n() + 3 * await here$n()",
    ),
    "Pydantic registry": Pattern(
        """
RULES$n = {}

class Rule$n(pydantic.BaseModel):
    @classmethod
    def __pydantic_init_subclass__(cls, **options):
        RULES$n[cls.__name__] = cls

class Vat$n(Rule$n):
    rate: int = $k

@env.task
async def apply$n(x: int) -> int:
    return x + sum(rule().rate for rule in RULES$n.values())
""",
        "x = await apply$n(x)",
        imports=("pydantic",),
    ),
    "Pydantic validator": Pattern(
        """
def adjust$n(value):
    return value + $k

class Order$n(pydantic.BaseModel):
    amount: typing.Annotated[int, pydantic.AfterValidator(adjust$n)]

@env.task
async def order$n(x: int) -> int:
    return Order$n(amount=x).amount
""",
        "x = await order$n(x)",
        imports=("pydantic", "typing"),
    ),
    "attrs registry": Pattern(
        """
FEES$n = []

class Fee$n:
    @classmethod
    def __attrs_init_subclass__(cls):
        FEES$n.append(cls)

@attrs.define
class Postage$n(Fee$n):
    cents: int = $k

@env.task
async def charge$n(x: int) -> int:
    return x + sum(fee().cents for fee in FEES$n)
""",
        "x = await charge$n(x)",
        imports=("attrs",),
    ),
    "Click group": Pattern(
        """
@click.group()
def tool$n():
    pass

@tool$n.command("shift")
@click.option("--by", default=$k)
def shift$n(by):
    return by

@env.task
async def invoke$n(x: int) -> int:
    return x + tool$n(["shift"], standalone_mode=False)
""",
        "x = await invoke$n(x)",
        imports=("click",),
    ),
    "Click entry point": Pattern(
        STEP
        + """
@click.command()
def launch$n():
    flyte.run(main, scale=1)
""",
        "x = await step$n(x)",
        imports=("click",),
    ),
    "deployed task": Pattern(
        "",
        f"rate$n = await {LATEST}(x=1)\n"
        "@flyte.trace\nasync def rated$n() -> int:\n    return rate$n\n"
        "x += await rated$n()",
        ("deployment", "domain"),
    ),
    "started run": Pattern(
        f"""
@env.task
async def delegate$n(x: int) -> int:
    run = await flyte.run.aio({LATEST}, x=x)
    await run.wait.aio(quiet=True)
    return (await run.outputs.aio())[0]
""",
        "x = await delegate$n(x)",
        ("deployment", "domain"),
        pure=False,
    ),
    "secret": Pattern(
        """
database$n = flyte.TaskEnvironment("$secret", secrets=flyte.Secret("$secret", as_env_var="DATABASE"))
env.add_dependency(database$n)

@database$n.task
async def query$n(x: int) -> int:
    return x + len(os.environ["DATABASE"])
""",
        "x = await query$n(x)",
        ("secret", "domain"),
        ("os",),
    ),
    "module outside the bundle": Pattern(
        """
@env.task
async def price$n(x: int) -> int:
    from $package.rules import RATE

    return x + RATE
""",
        "x = await price$n(x)",
        ("unbundled file",),
    ),
    "question": Pattern(
        STEP,
        'pathlib.Path(OUTSIDE, "dashboard").write_text(str(await step$n(x)))\n'
        'question = await flyte.new_condition.aio("review", prompt="What does the dashboard say?", data_type=int)\n'
        "x = await question.wait.aio()",
        pure=False,
    ),
    "helper": Pattern(
        """
def markup$n(x):
    return x + $k

@env.task
async def quote$n(x: int) -> int:
    return markup$n(x)
""",
        "x = await quote$n(x)",
    ),
    "domain": Pattern(
        """
@env.task
async def quota$n(x: int) -> int:
    return x + $k + len(flyte.ctx().action.domain)
""",
        "x = await quota$n(x)",
        ("edit", "domain"),
    ),
    "variable": Pattern(
        """
@env.task
async def convert$n(x: int) -> int:
    return x + int(os.environ["EXCHANGE_RATE"])
""",
        "x = await convert$n(x)",
        ("variable",),
        ("os",),
    ),
    "installed package": Pattern(
        """
@env.task
async def tax$n(x: int) -> int:
    import $installed

    return x + $installed.RATE
""",
        "x = await tax$n(x)",
        ("package",),
    ),
    "file at a fixed path": Pattern(
        """
@env.task
async def count$n(file: flyte.io.File, x: int) -> int:
    return x + int(pathlib.Path(await file.download()).read_text())
""",
        'x = await count$n(flyte.io.File.from_existing_remote(f"{OUTSIDE}/incoming/rows"), x)',
        ("replaced file",),
    ),
    "folder at a fixed path": Pattern(
        """
@env.task
async def scan$n(folder: flyte.io.Dir) -> int:
    return sum([int(pathlib.Path(await file.download()).read_text()) async for file in folder.walk()])
""",
        'x += await scan$n(flyte.io.Dir.from_existing_remote(f"{OUTSIDE}/incoming"))',
        ("replaced file",),
    ),
    "output at a fixed path": Pattern(
        """
@env.task
async def publish$n(x: int) -> flyte.io.File:
    pathlib.Path(OUTSIDE, "latest$n").write_text(str(x + $k))
    return flyte.io.File.from_existing_remote(f"{OUTSIDE}/latest$n")

@env.task
async def fetch$n(file: flyte.io.File) -> int:
    return int(pathlib.Path(await file.download()).read_text())
""",
        "x = await fetch$n(await publish$n(x))",
        pure=False,
    ),
    "caught bug": Pattern(
        """
@env.task
async def parse$n(x: int) -> int:
    return x + 1000 // ($k // 100)
""",
        "try:\n    x = await parse$n(x)\nexcept flyte.errors.RuntimeUserError:\n    x = -1",
        imports=("flyte.errors",),
    ),
    "caught outage": Pattern(
        TABLE
        + """
@env.task
async def refresh$n(x: int) -> None:
    if pathlib.Path(OUTSIDE, "outage").exists():
        raise ConnectionError("on purpose")
    table$n().execute("REPLACE INTO rows VALUES (2, ?)", (x,))
""",
        'await asyncio.gather(extract$n(x), refresh$n(x), return_exceptions=True)\nx = await total$n("rows")',
        imports=("sqlite3",),
        pure=False,
    ),
}

OBSERVED_PATTERNS = {
    "DuckDB reads a file": Pattern(
        """
@env.task
async def scan$n(x: int) -> int:
    import duckdb

    return x + $k + duckdb.sql(f"SELECT sum(n) FROM '{OUTSIDE}/sources/table.csv'").fetchall()[0][0]
""",
        "x = await scan$n(x)",
        ("edit", "outside file"),
    ),
    "DuckDB reads a folder": Pattern(
        """
@env.task
async def scan$n() -> int:
    import duckdb

    return duckdb.sql(f"SELECT sum(n) FROM '{OUTSIDE}/sources/part*.csv'").fetchall()[0][0]
""",
        "x += await scan$n()",
        ("outside file",),
    ),
    "DuckDB table": Pattern(
        """
@env.task
async def load$n(x: int) -> None:
    import duckdb

    with duckdb.connect(f"{OUTSIDE}/warehouse$n") as connection:
        connection.sql(f"CREATE OR REPLACE TABLE rows AS SELECT {x + $k} AS n")

@env.task
async def query$n() -> int:
    import duckdb

    with duckdb.connect(f"{OUTSIDE}/warehouse$n") as connection:
        return connection.sql("SELECT n FROM rows").fetchall()[0][0]
""",
        "await load$n(x)\nx = await query$n()",
        pure=False,
    ),
    "Parquet between calls": Pattern(
        """
@env.task
async def convert$n(x: int) -> None:
    total = pyarrow.csv.read_csv(f"{OUTSIDE}/sources/table.csv")["n"][0].as_py() + x + $k
    pyarrow.parquet.write_table(pyarrow.table({"n": [total]}), f"{OUTSIDE}/draft$n")
    os.replace(f"{OUTSIDE}/draft$n", f"{OUTSIDE}/rows$n.parquet")

@env.task
async def read$n() -> int:
    return pyarrow.parquet.read_table(f"{OUTSIDE}/rows$n.parquet")["n"][0].as_py()
""",
        "await convert$n(x)\nx = await read$n()",
        ("edit", "outside file"),
        ("os", "pyarrow.csv", "pyarrow.parquet"),
        pure=False,
    ),
    "shell commands": Pattern(
        """
@env.task
async def begin$n(x: int) -> None:
    subprocess.run(f"(cat incoming/rows; echo; echo {x}) > lines$n", shell=True, cwd=OUTSIDE, check=True)

@env.task
async def count$n() -> int:
    return sum(map(int, subprocess.check_output(["cat", f"{OUTSIDE}/lines$n"]).split())) + $k

@env.task
async def tidy$n() -> None:
    subprocess.run(["rm", f"{OUTSIDE}/lines$n"], check=True)
""",
        "await begin$n(x)\nx = await count$n()\nawait tidy$n()",
        ("edit", "replaced file"),
        ("subprocess",),
        pure=False,
    ),
    "file in the bundle": Pattern(
        """
@env.task
async def bundled$n(x: int) -> int:
    import duckdb

    return x + $k + duckdb.sql(f"SELECT sum(n) FROM '{pathlib.Path(__file__).parent}/rates.csv'").fetchall()[0][0]
""",
        "x = await bundled$n(x)",
        ("edit", "bundled file"),
    ),
    "PostgreSQL table": Pattern(
        """
def execute$n(sql):
    table = f'"{OUTSIDE[-24:]}$n"'
    with psycopg.connect(pathlib.Path(OUTSIDE, "sources/database").read_text(), autocommit=True) as connection:
        connection.execute(f"CREATE TABLE IF NOT EXISTS {table} (id int PRIMARY KEY, n bigint)")
        return connection.execute(sql.format(table)).fetchone()[0]

@env.task
async def put$n(x: int) -> None:
    execute$n(f"INSERT INTO {{}} VALUES (1, {x + $k}) ON CONFLICT (id) DO UPDATE SET n = excluded.n RETURNING n")

@env.task
async def get$n() -> int:
    return execute$n("SELECT n FROM {}")
""",
        "await put$n(x)\nx = await get$n()",
        imports=("psycopg",),
        pure=False,
    ),
}
"""Only for observed runs, in which edits of outside files count."""
