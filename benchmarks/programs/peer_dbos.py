"""Steps or a fan-out in DBOS with its records in SQLite; prints what it took. `peer_dbos.py chain|queue N`."""

import json
import sqlite3
import sys
import time
from importlib.metadata import version

from accounts import Account, book
from dbos import DBOS
from workload import work

KIND, COUNT = sys.argv[1], int(sys.argv[2])
OFTEN = 0.01
"""Seconds between two looks. By default it looks once a second, which would be all that there is to measure."""
DBOS(config={"name": "bench", "system_database_url": "sqlite:///dbos.sqlite", "log_level": "ERROR"})


@DBOS.step()
def step(account: Account) -> Account:
    return book(account)


@DBOS.workflow()
def chain(count: int) -> int:
    account = Account()
    for _ in range(count):
        account = step(account)
    return account.bookings


@DBOS.workflow()
def one(i: int) -> int:
    return work(i)


def wide(count: int) -> float:
    begin = time.monotonic()
    if KIND == "chain":
        assert chain(count) == count
    else:
        handles = [DBOS.enqueue_workflow("bench", one, i) for i in range(count)]
        total = sum(handle.get_result(polling_interval_sec=OFTEN) for handle in handles)
        assert total == count * (count - 1) // 2
    return time.monotonic() - begin


if __name__ == "__main__":
    if KIND != "queue":  # DBOS sets no journal mode. This one stays with the file, and still syncs every commit.
        database = sqlite3.connect("dbos.sqlite")
        database.execute("PRAGMA journal_mode = WAL")
        database.close()
    DBOS.launch()
    DBOS.register_queue("bench", polling_interval_sec=OFTEN)
    wide(2)
    seconds = wide(COUNT)
    print("RESULT " + json.dumps({"seconds": seconds, "version": version("dbos")}))
    DBOS.destroy()
