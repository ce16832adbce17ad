"""Envoy's own log is bounded."""

import os

import structlog

from wingbeat.apps.local.envoy.process import MAX_LOG, EnvoyProcess


def test_the_log_is_emptied_only_past_its_limit(tmp_path):
    process, log = EnvoyProcess(tmp_path, tmp_path / "admin", "marker", structlog.get_logger()), tmp_path / "envoy.log"
    log.touch()
    for size, left in ((MAX_LOG, MAX_LOG), (MAX_LOG + 1, 0)):
        os.truncate(log, size)
        process.trim_log()
        assert log.stat().st_size == left
