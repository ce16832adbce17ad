"""`Table.order`, which `Table.page` replaced."""

from __future__ import annotations

from typing import Any

from flyteidl2.common.list_pb2 import Sort

from wingbeat._legacy.members import member_of
from wingbeat.control.rpc.listing import Table, sorts


@member_of(Table)
def order(self: Table, request: Any, default: str, tiebreak: str) -> str:
    chosen = [self._column(s.key)[0] + (" DESC" if s.direction == Sort.DESCENDING else "") for s in sorts(request)]
    return ", ".join([*(chosen or [default]), tiebreak])
