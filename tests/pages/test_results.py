"""The route `results`, on both databases. Sorting and filtering are judged by Python's own."""

import asyncio
import datetime as dt
import math
import operator
import random

import pytest
from flyte.io import File
from tests.control.test_paging import database_at as database_at

from wingbeat.control.masking.archive import SecretArchive
from wingbeat.database import remove_run
from wingbeat.database.results import remove_results, requeue_all
from wingbeat.resources import CacheStatus
from wingbeat.server.api.results import cells

from .made import P, file_literal

URL = "/wingbeat/v1/shop/development"


async def call(served, run, inputs, outputs=None, *, action="a0", at=0.0, took=1.0, phase=P.SUCCEEDED, **event):
    make, folder = served.make, f"{run}/{action}"
    uri, parent = await make.inputs(folder, **inputs), "" if action == "a0" else "a0"
    id = await make.action(make.run_id(run), action, parent=parent, name="train", at=at, input_uri=uri)
    if outputs is not None:
        event["output_uri"] = await make.outputs(folder, **outputs)
    await make.go(id, phase, at=at, took=took, **event)
    return id


async def get(served, status=200, **query):
    response = await served.http.get(f"{URL}/results", params={"task": "env.train", **query})
    assert response.status_code == status, response.text
    return response.json()


async def table(served, **query):
    """All pages, as texts by column."""
    rows, token = [], ""
    while True:
        page = await get(served, token=token, **query)
        keys = [column["key"] for column in page["columns"]]
        for row in page["rows"]:
            rows.append({key: cell["text"] for key, cell in zip(keys, row["cells"], strict=True) if cell})
        if not (token := page["token"]):
            return rows


def values(row):
    return {key: text for key, text in row.items() if "." in key}


async def test_scalars_are_exact_and_nested_values_are_flattened(served):
    config = {"lr": 1.0, "seed": 2**60 + 1, "net": {"layers": [64, 32], "a.b": None}, "when": "=1+1\0"}
    config["weights"] = File(path="/data/weights.bin")._serialize()
    config["source"] = {"uri": "db", "format": "csv", "rows": 5}
    inputs = {"config": config, "data": file_literal("/data/x.csv"), "fast": True}
    await call(served, "r", inputs, {"o0": {"loss": 0.1 + 0.2, "val": {"f1": math.nan}}}, took=2.5)
    (row,) = await table(served)
    assert values(row) == {
        "input.config.lr": "1.0",
        "input.config.seed": "1152921504606846977",
        "input.config.net.layers": "[64, 32]",
        'input.config.net."a.b"': "None",
        "input.config.when": "=1+1\ufffd",
        "input.config.source.uri": "db",
        "input.config.source.format": "csv",
        "input.config.source.rows": "5",
        "input.fast": "True",
        "output.loss": "0.30000000000000004",
        "output.val.f1": "nan",
    }
    assert (row["run"], row["phase"]) == ("r", "succeeded")
    assert [len(await table(served, where=f"seed={seed}")) for seed in (2**60, 2**60 + 1)] == [0, 1]


async def test_calls_of_parents_are_listed_and_a_reused_result_appears_once(served):
    await call(served, "alone", {"lr": 1}, {"o0": 5}, at=0)
    await served.make.root("sweep")
    await call(served, "sweep", {"lr": 2}, {"o0": 6}, action="ran", at=1)
    await call(served, "sweep", {"lr": 1}, {"o0": 5}, action="hit", at=2, cache_status=CacheStatus.HIT)
    await call(served, "sweep", {"lr": 2}, {"o0": 6}, action="reused", at=3, phase=P.RECOVERED)
    running = await call(served, "sweep", {"lr": 3}, action="late", at=4, phase=P.RUNNING)
    assert [(row["run"], row["action"]) for row in (await get(served))["rows"]] == [("sweep", "ran"), ("alone", "a0")]
    await served.make.go(running, P.FAILED, at=4)
    pages = await asyncio.gather(*(table(served, task="train") for _ in range(4)))
    assert all([row["phase"] for row in rows] == ["failed", "succeeded", "succeeded"] for rows in pages)


async def test_a_column_is_constant_only_if_it_is_so_on_all_pages(served):
    for n in range(4):
        await call(served, f"r{n}", {"epochs": 3, "lr": int(n == 0), **({"new": 1} if n == 3 else {})}, at=n)
    constant = {column["key"]: column["constant"] for column in (await get(served, limit=2))["columns"]}
    assert (constant["input.epochs"], constant["input.lr"], constant["input.new"]) == (True, False, False)


async def test_sorting_filtering_and_paging_agree_with_python(served):
    rng, calls = random.Random(7), []
    for n in range(40):
        loss = rng.choice([math.nan, None, math.inf, -1, 0, 9, 10, 1e-9, rng.random()])
        inputs = {"n": n, "model": rng.choice(["cnn", "CNN", "small cnn", "é", "10", "9"])}
        await call(served, f"r{n}", inputs, None if loss is None else {"loss": loss}, at=n)
        calls.append({**inputs, "loss": loss})
    ranked = [each for each in calls if each["loss"] is not None and not math.isnan(each["loss"])]
    unranked = [str(each["n"]) for each in reversed(calls) if each not in ranked]
    for order in ("asc", "desc"):
        expected = sorted((each["loss"] for each in ranked), reverse=order == "desc")
        for limit in (1, 7, len(ranked), 50):
            rows = await table(served, sort="loss", order=order, limit=limit)
            assert [float(row["output.loss"]) for row in rows[: len(ranked)]] == expected
            assert [row["input.n"] for row in rows[len(ranked) :]] == unranked
            assert len({row["run"] for row in rows}) == len(calls)
    rows = await table(served, sort="model", limit=6)
    assert [row["input.model"] for row in rows] == sorted(each["model"] for each in calls)

    async def found(where):
        return {int(row["input.n"]) for row in await table(served, where=where, limit=9)}

    for sign, holds in {"<": operator.lt, "<=": operator.le, "=": operator.eq, ">": operator.gt}.items():
        assert await found(f"loss {sign} 9") == {each["n"] for each in ranked if holds(each["loss"], 9)}
    for where, holds in {
        "model=cnn, n>=20,n<30": lambda each: each["model"] == "cnn" and 20 <= each["n"] < 30,
        "model=cnn n>=20": lambda each: each["model"] == "cnn" and each["n"] >= 20,
        'model="small cnn"': lambda each: each["model"] == "small cnn",
        "model~cnn": lambda each: "cnn" in each["model"],
        "model=10": lambda each: each["model"] == "10",
        "loss!=9": lambda each: each["loss"] != 9,
        'model="\' OR 1=1 --"': lambda each: False,
        "model~%": lambda each: False,
    }.items():
        assert await found(where) == {each["n"] for each in calls if holds(each)}, where


async def test_durations_and_times_are_filtered_as_people_write_them(served):
    await call(served, "quick", {}, took=2)
    await call(served, "slow", {}, at=86400, took=100)
    for where in ("duration>1m", "duration>60", "started>2031-05-07", "started>=2031-05-07T00:00:00+02:00"):
        assert [row["run"] for row in await table(served, where=where)] == ["slow"], where


async def test_times_and_durations_inside_objects_are_ordered_as_such(served):
    stored = {"late": ("2030-01-01T01:00:00-08:00", "P2D"), "early": ("2030-01-01T12:00:00+09:00", "PT9.5S")}
    for run, (at, wait) in stored.items():
        await call(served, run, {"config": {"at": at, "wait": wait, "val.acc": len(run), "name": "P"}})
    for query in ({"sort": "at"}, {"sort": "wait"}, {"sort": "val.acc", "order": "desc"}):
        rows = await table(served, **query)
        assert [(row["input.config.at"], row["input.config.wait"]) for row in rows] == [stored["early"], stored["late"]]
    for where in ("at>2030-01-01T04:00Z", 'at>"2030-01-01 04:00"', "wait>1m phase=SUCCEEDED name=P"):
        assert [row["run"] for row in await table(served, where=where)] == ["late"], where


@pytest.mark.parametrize(
    ("query", "message"),
    [
        ({"sort": "los"}, "no column 'los'; they have"),
        ({"sort": "n"}, "name one of input.n, output.n"),
        ({"where": "loss"}, "is not a condition"),
        ({"where": "input.n>1 or input.n<0"}, "is not a condition"),
        ({"where": "a=1 " * 21}, "at most 20"),
        ({"where": "loss<0,5"}, "'5' is not a condition"),
        ({"where": "loss<abc"}, "give a number"),
        ({"where": "started<1h"}, "give a time such as"),
        ({"where": "phase=success"}, "give one of succeeded"),
        ({"token": "x"}, "invalid page token"),
        ({"token": "0abc"}, "invalid page token"),
    ],
)
async def test_a_bad_request_says_what_to_change(served, query, message):
    await call(served, "r", {"n": 1}, {"n": 2, "loss": 3})
    assert message in (await get(served, 400, **query))["message"]


async def test_a_row_says_what_it_lacks(served):
    await call(served, "wide", {"many": {f"k{n}": n for n in range(500)}, "lr": 1}, {"o0": "x" * 2**21})
    await call(served, "long", {"text": "a" * 300 + "1"}, at=1)
    await call(served, "longer", {"text": "a" * 300 + "2"}, at=2)
    longer, long, wide = await table(served)
    assert long["input.text"] != longer["input.text"] and len(long["input.text"]) < 300
    assert len(values(wide)) == cells.MAX_VALUES and wide["input.lr"] == "1"
    assert wide["omitted"] == "inputs beyond 100 values; outputs that are too large, deleted or unreadable"


async def test_a_secret_is_not_stored_so_no_filter_finds_it(served):
    await served.vault.create(("local", "shop", "", "password"), b"Kv9.can.ary", 0)
    await call(served, "r", {"url": "db://app:Kv9.can.ary@host", "by": {"Kv9.can.ary": 1}})
    assert "Kv9" not in str(await table(served))
    assert await table(served, where="url~app:") and not await table(served, where="url~app:K")


async def test_a_value_that_becomes_a_secret_is_no_longer_found(served):
    for number in range(3):
        await call(served, f"r{number}", {"token": "Kv9.can.ary", "n": number}, at=number)
    assert len(await table(served, where="token~Kv9")) == 3
    await SecretArchive(served.db, served.vault).add(served.make.run_id("other"), [b"Kv9.can.ary"])
    assert not await table(served, where="token~Kv9")
    assert [(row["input.n"], row["input.token"]) for row in await table(served)] == [(n, "***") for n in "210"]


async def test_pruned_calls_leave_no_row_and_no_column(served):
    await call(served, "kept", {"lr": 1})
    read = (await call(served, "read", {"private": 1})).run_id
    assert len(await table(served)) == 2
    unread = (await call(served, "unread", {"private": 2})).run_id
    for run in (read, unread):
        assert await served.db.write(lambda c, run=run: remove_run(c, run, [], records=False))
        await served.db.write(lambda c, run=run: remove_results(c, run))
    assert [row["run"] for row in await table(served)] == ["kept"]
    await served.db.write(requeue_all)
    assert [row["run"] for row in await table(served)] == ["kept"]
    assert "no column 'private'" in str(await get(served, 400, sort="private"))


async def test_two_calls_of_one_run_are_compared(served):
    await served.make.root("sweep")
    for action, lr in (("one", 1), ("two", 2)):
        await call(served, "sweep", {"lr": lr, "n": 3}, {"o0": lr * 2}, action=action)
    query = {"run": "sweep", "action": "two", "base": "sweep", "base_action": "one"}
    found = (await served.http.get(f"{URL}/compare", params=query)).json()
    assert [(each["name"], each["before"], each["after"]) for each in found["inputs"]["values"] if each["changed"]] == [
        ("lr", "1", "2")
    ]
    assert found["tasks"] == []
    assert (await served.http.get(f"{URL}/compare", params=query | {"base_action": "none"})).status_code == 404


def test_values_of_other_types_have_an_order_or_no_cell():
    assert cells.cell_of(dt.timedelta(minutes=90))[1:] == (5400.0, "1h30m")
    assert cells.cell_of(b"bytes") is None
