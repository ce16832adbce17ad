"""A pandas frame arrives with its values and names, or is refused."""

import datetime as dt
import decimal

import numpy as np
import pandas as pd
import pytest
from flyte._context import internal_ctx
from flyte.io import DataFrame
from flyte.models import RawDataPath
from tests.values.round_trip import encoded, sent

from wingbeat.sdk.values import frames, hooks

pytestmark = pytest.mark.filterwarnings("ignore:The DataFrame has")
RAGGED = [{"a": 1}, {"b": 2}]


@pytest.fixture
def raw_data(tmp_path):
    return internal_ctx().new_raw_data_path(RawDataPath(path=str(tmp_path)))


def column(*cells):
    return pd.DataFrame({"x": pd.Series(cells, dtype=object)})


@pytest.mark.parametrize(
    ("frame", "problem"),
    [
        (column(2**53 + 1, None), "column 'x' of the data frame, row 0 has 9007199254740993, which would arrive as"),
        (column([1], [2**53 + 1, None]), "row 1 has 9007199254740993"),
        (column(*RAGGED), "row 0 would get the key 'b'"),
        (column(dt.date(2026, 1, 1), dt.datetime(2026, 1, 1, 12)), "row 1 has 2026-01-01 12:00:00"),
        (column(b"a", "b"), "row 1 has 'b', which would arrive as b'b'"),
        (pd.DataFrame({"x": [1, 2]}, pd.Index([2**53 + 1, None], dtype=object)), "in the index"),
        (pd.DataFrame({0: [1], "x": [2]}), "name 0 would arrive as '0'"),
    ],
)
async def test_a_frame_whose_values_or_names_would_change_is_refused(raw_data, frame, problem):
    for value, declared in ((frame, pd.DataFrame), (DataFrame.wrap_df(frame), DataFrame)):
        with raw_data, pytest.raises(TypeError, match=problem):
            await encoded(value, declared)


@pytest.mark.parametrize(
    "frame",
    [
        column([1, 2], (3,), {4}, [], None),
        column(np.zeros(2, "float32"), np.array([0.1, np.nan], "float32")),
        column({"a": 1, "b": ["x"]}, {"b": [], "a": None}, None),
        column(1, None, 2.5),
        column(decimal.Decimal("1.5"), decimal.Decimal("2.25")),
        column(dt.date(2026, 1, 1), pd.NaT),
        column([dt.datetime(2026, 1, 1)], [dt.datetime(2026, 1, 2)]),
        column([dt.datetime(2026, 1, 1, tzinfo=dt.UTC)], []),
        column({"at": dt.datetime(2026, 1, 1, tzinfo=dt.UTC), "took": dt.timedelta(1)}),
        pd.DataFrame({"x": pd.Categorical([1, 2]), "y": pd.array([2**53 + 1, None], "Int64")}),
        pd.DataFrame({"k": ["a"], "x": [1]}).groupby("k").agg(["sum", "max"]),
        pd.DataFrame({"k": ["a"], "year": [2026], "x": [1]}).pivot(index="k", columns="year", values="x"),
        pd.DataFrame([[1]], columns=pd.to_datetime(["2026-01-01"])),
        pd.DataFrame([[1]], columns=[0.5]),
    ],
)
async def test_a_frame_that_arrives_in_an_equivalent_form_is_passed(raw_data, frame):
    with raw_data:
        assert (await sent(frame, pd.DataFrame)).columns.tolist() == frame.columns.tolist()


def test_a_frame_of_numbers_and_text_is_not_converted_for_the_check(monkeypatch):
    monkeypatch.setattr(frames, "_arrived", lambda *args, **kwargs: pytest.fail("it was converted"))
    plain = column("a", None).assign(n=[1, 2], text=["a", "b"])
    assert frames.frame_change(plain) == frames.frame_change(pd.DataFrame(np.zeros((2, 2)))) == ""


async def test_the_input_of_a_trace_is_not_refused_because_nothing_decodes_it(raw_data):
    with raw_data:
        literal = await hooks._within(hooks._is_trace_input, encoded, column(*RAGGED), pd.DataFrame)
    assert literal.scalar.HasField("structured_dataset")
