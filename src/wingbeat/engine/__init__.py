"""The TaskAction reconciler: pure functions that decide, and the controller that applies their decisions."""

from wingbeat.engine.caching import Catalog, CatalogAnswer
from wingbeat.engine.clock import Clock, utc_now
from wingbeat.engine.collector import Collector, finalized
from wingbeat.engine.controller import Controller
from wingbeat.engine.decide import Policy
from wingbeat.engine.draft import Decision
from wingbeat.engine.facts import TaskFacts, parse_template, task_facts
from wingbeat.engine.state import EngineState, read_state

__all__ = [
    "Catalog",
    "CatalogAnswer",
    "Clock",
    "Collector",
    "Controller",
    "Decision",
    "EngineState",
    "Policy",
    "TaskFacts",
    "finalized",
    "parse_template",
    "read_state",
    "settled",
    "task_facts",
    "utc_now",
]
