"""The former name of `AppServing.reconciler`."""

from __future__ import annotations

from functools import cached_property

from wingbeat._legacy.members import member_of
from wingbeat.apps.reconciler import AppReconciler
from wingbeat.apps.service import AppServing


@member_of(AppServing, cached_property)
def keeper(serving: AppServing) -> AppReconciler:
    return serving.reconciler
