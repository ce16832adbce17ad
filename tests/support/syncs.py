"""Lets the tests of `make test` write without waiting for the disk.

A sync matters only after a power failure, which no test causes. Only the test's own process is changed: the servers
that it starts sync as they do for users, and so do the tests of all other stages.
"""

import contextlib
import functools
import os

import pytest

from wingbeat.database.sqlite import SqliteSession

_connect = SqliteSession.__init__


def _check_descriptor(descriptor):
    """Fails for a closed file, as `fsync` does."""
    os.fstat(descriptor if isinstance(descriptor, int) else descriptor.fileno())


@functools.wraps(_connect)
def _connect_without_syncs(self, path):
    _connect(self, path)
    self.raw.execute("PRAGMA synchronous = OFF")


@contextlib.contextmanager
def skipped():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", _check_descriptor)
        patch.setattr(SqliteSession, "__init__", _connect_without_syncs)
        yield
