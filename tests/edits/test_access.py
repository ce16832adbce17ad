"""Which code may write outside data, so that the plan of a recovery warns of it."""

import pytest
from tests.edits.test_comparison import edits
from tests.edits.test_ordinary import pipe

IMPORTS = "import asyncio, httpx, json, redis, shelve, sqlite3, urllib.request, pandas as pd, sklearn.svm"


def access(code):
    return edits(pipe(top=f"{IMPORTS}\nCACHE = redis.Redis()", first=code), "111", "222").access_of("pipe", "first").own


@pytest.mark.parametrize(
    "code",
    [
        "httpx.post(url, json=1)",
        "urllib.request.urlopen(url, data=b'1')",
        "CACHE.incr('n')",
        "shelve.open(path).clear()",
        "print(1, file=open(path, 'a'))",
        "Path(path).rename(other)",
        "os.symlink(path, other)",
        "await asyncio.to_thread(path.write_text, '1')",
        "db.execute('WITH old AS (SELECT 1) DELETE FROM t')",
    ],
)
def test_what_is_not_known_to_only_read_may_write(code):
    assert access(code).write


@pytest.mark.parametrize(
    ("code", "locations"),
    [
        ("httpx.get('https://user:password@example.com')", ["httpx", "https://"]),
        ("sqlite3.connect('/srv/shop.db').execute(f'SELECT * FROM {name}')", ["sqlite3", "/srv/shop.db"]),
        ("pd.read_csv('rows.csv').rename(columns=names).replace({1: 2}).name.str.replace('a', '/b')", []),
        ("sklearn.svm.SVC().fit(x, y), logging.info('a'), sys.stdout.write('a')", []),
        ("json.load(open(Path(__file__).parent / 'settings.json'))", []),
        ("pd.read_csv(url)", ["a computed path"]),
        ("Path(settings['folder'], 'rows.txt').read_text()", ["a computed path"]),
        ("open(await file.download()), [open(each) for each in Path(await folder.download()).iterdir()]", []),
        ("open(await file.download()), open(lookup)", ["a computed path"]),
        ("pd.Timestamp.today(), model.version", ["the date"]),
        ("flyte.ctx().run_start_time", ["run name"]),
        ("flyte.ctx().version", ["run name"]),
        ("flyte.ctx().action.run_name", ["run name"]),
    ],
)
def test_reading_and_computing_is_no_write(code, locations):
    assert access(code) == ("", locations)
