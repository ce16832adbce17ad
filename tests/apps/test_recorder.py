"""The statistics of apps: their period, their bounds, and how they are shown."""

import datetime as dt

import msgspec
import pytest
from prometheus_client.exposition import generate_latest

from wingbeat.apps import recorder as limits
from wingbeat.apps.backend import AppId
from wingbeat.apps.recorder import Recorder
from wingbeat.apps.statistics import Latency, Restart
from wingbeat.cli.app_statistics import statistics_text
from wingbeat.server.web.app_metrics import BUCKETS_MS, AppMetrics

APP, START = AppId("org", "shop", "development", "web"), 1_800_000_000


@pytest.fixture
def now():
    return [START]


@pytest.fixture
def recorder(now):
    recorder = Recorder(lambda: now[0])
    recorder.counts_responses = True
    recorder.track(APP)
    return recorder


def crash(at):
    return Restart(at=dt.datetime.fromtimestamp(at, dt.UTC), replica="web-1", cause="Crashed", message="it exited")


def test_percentiles_are_the_upper_bounds_of_their_buckets(recorder):
    for ms, count in ((0, 50), (110, 45), (2400, 4), (10**9, 1)):
        recorder.responses(APP, 1, START, 200, ms, count)
    recorder.responses(APP, 1, START, 499, None, 1000)
    assert recorder.statistics(APP).revisions[0].latency_ms == Latency(1, 120, 2500)


def test_the_period_is_the_last_hour_while_totals_last_a_day(recorder, now):
    recorder.restart(APP, 1, crash(START))
    now[0] += 3599
    assert recorder.statistics(APP, [1]).warning({1}) == "1 restart"
    assert recorder.statistics(APP).since.timestamp() == START
    now[0] += 301
    found = recorder.statistics(APP, [1])
    assert (found.warning({1}), found.revisions[0].last_restart, found.since.timestamp()) == ("", None, START + 300)
    assert recorder.totals()[0][2].restarts == {"Crashed": 1}
    now[0] += 86400
    assert recorder.totals() == []


def test_a_warning_is_about_revisions_in_use_and_judges_each_by_its_own_traffic(recorder):
    recorder.restart(APP, 1, crash(START))
    recorder.responses(APP, 2, START, 200, 1, 10_000)
    recorder.responses(APP, 2, START, 503, 1, 5)
    assert recorder.statistics(APP).warning({2}) == ""
    recorder.responses(APP, 3, START, 500, 1, 2)
    assert recorder.statistics(APP).warning({1, 2, 3}) == "1 restart, 2 server errors"


def test_it_stays_small_and_a_new_app_inherits_nothing(recorder, now):
    for number in range(1, 100):
        now[0] += 300
        recorder.responses(APP, 1, now[0], 200, 1)
        recorder.responses(APP, number, now[0], 200, 1)
    [app] = recorder.dump()
    assert len(app.revisions) == limits.MAX_REVISIONS and len(app.revisions[1].slots) == 13
    recorder.forget(APP)
    recorder.responses(APP, 1, now[0], 500, 1)
    assert recorder.dump() == []
    now[0] += 1
    recorder.track(APP)
    recorder.responses(APP, 1, now[0] - 1, 500, 1)
    assert recorder.totals() == []


def test_what_is_not_measured_is_not_shown_as_zero(recorder):
    def row():
        app = {"traffic": [], "statistics": msgspec.json.decode(msgspec.json.encode(recorder.statistics(APP, [1])))}
        return statistics_text(app).splitlines()[2].split()[3:]

    assert row() == ["0", "n/a", "n/a", "n/a", "0", "n/a", "0"]
    recorder.counts_responses = False
    assert row()[0] == "n/a"
    recorder.counts_responses = True
    recorder.responses(APP, 0, START, 200, 1)
    assert row()[0] == "n/a"


def test_prometheus_gets_cumulative_buckets(recorder):
    assert set(BUCKETS_MS) <= set(limits.BOUNDS_MS)
    recorder.responses(APP, 1, START, 200, 4, 2)
    recorder.responses(APP, 1, START, 503, 5)
    recorder.cold_start(APP, 1, START, 1.5)
    text = generate_latest(AppMetrics(recorder)).decode()
    for name in ('app="web",', 'domain="development",', 'project="shop",', ',revision="1"', 'revision="1"'):
        text = text.replace(name, "")
    assert {
        'wingbeat_app_latency_seconds_bucket{le="0.005",} 2.0',
        'wingbeat_app_latency_seconds_bucket{le="0.01",} 3.0',
        'wingbeat_app_requests_total{code="503",} 1.0',
        'wingbeat_app_restarts_total{cause="Crashed",} 0.0',
        "wingbeat_app_cold_start_seconds_sum{} 1.5",
    } <= set(text.replace(",}", "}").replace('"}', '",}').splitlines())
