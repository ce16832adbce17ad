"""Migrations that convert stored values, on both databases."""

import msgspec

from wingbeat.database.projection import decode_attempt
from wingbeat.resources.event_data import CacheHit, Retry, SystemFailure, Usage

RELEASED = [
    ("attempt 2 of 3 queued", Retry(2, 3)),
    ("attempt 2 of 3 queued, starting in 1.57 s", Retry(2, 3, 1.57)),
    ("system failure 2: [Lost] it [went] away\nmore", SystemFailure("Lost", "it [went] away")),
    ("interrupted: [Preempted] by the node", SystemFailure("Preempted", "by the node")),
    ("cache hit: reusing the outputs of shop/development/r1/a0", CacheHit("shop/development/r1/a0")),
    ("peak memory 70 MiB, CPU time 0.25 s", Usage(70 * 2**20, 0.25)),
    ("running again", None),
]


def released_row(message):
    """As 0.1.0.post1 encodes an attempt."""
    return msgspec.msgpack.encode(
        [1, False, [1, 0], {1: 0}, None, None, None, None, [[0, message, False]], False, None]
    )


async def test_events_get_their_data_in_every_batch_and_a_damaged_row_stays(open_db):
    events = RELEASED * 300
    rows = [released_row(message) for message, _ in events]

    def store_as_released(c):
        insert = "INSERT INTO attempts VALUES ('local', 'shop', 'development', ?, 'a0', ?, ?)"
        c.executemany(insert, [("run", number, row) for number, row in enumerate(rows)])
        c.execute(insert, ("damaged", 1, b"\xc1"))
        c.execute("DELETE FROM schema_migrations WHERE number = 32")

    await (await open_db()).write(store_as_released)
    db = await open_db()
    damaged, *bodies = await db.read(lambda c: c.query("SELECT body FROM attempts ORDER BY run, attempt"))
    found = [decode_attempt(bytes(body)).events() for (body,) in bodies]
    assert [(event.message, event.data) for (event,) in found] == events
    assert bytes(damaged[0]) == b"\xc1"


async def test_cache_entries_of_an_earlier_release_stay_without_a_provenance(open_db):
    entry = ("local/shop/development", "key", "/outputs", "/report", "shop/development/r1/a0", 17)

    def store_as_released(c):
        for column in ("waited_for", "input_version"):
            c.execute(f"ALTER TABLE actions RENAME COLUMN {column} TO old_{column}")  # SQLite 3.34 cannot drop it.
        columns = "scope, cache_key, output_uri, report_uri, source, updated_at"
        c.execute(f"CREATE TABLE released AS SELECT {columns} FROM cached_outputs")
        c.execute("DROP TABLE cached_outputs")
        c.execute("ALTER TABLE released RENAME TO cached_outputs")
        c.execute("INSERT INTO cached_outputs VALUES (?, ?, ?, ?, ?, ?)", entry)
        c.execute("DROP INDEX cache_reservations_by_holder")
        c.execute("DELETE FROM schema_migrations WHERE number IN (34, 36)")

    await (await open_db()).write(store_as_released)
    rows = await (await open_db()).read(lambda c: c.query("SELECT * FROM cached_outputs"))
    assert list(map(tuple, rows)) == [(*entry, "", None, None, None)]
