"""A user's day with the installed wheel, beside earlier releases. The method is in README.md."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from benchmarks.journey.results import Journey, edit_rows, release_notes, step_rows
from benchmarks.journey.rounds import Version, run_journey
from benchmarks.journey.workloads import EMBEDDINGS, TABLES
from benchmarks.released import REPOSITORY, install_wheel, short_hash, wheel_installation
from benchmarks.serving import folder
from benchmarks.table import Row


def measure(
    *, quick: bool, against: Sequence[str], modes: Sequence[str], rounds: int, torch: bool
) -> tuple[list[Row], list[str]]:
    workload, mebibytes = EMBEDDINGS if torch else TABLES, 16 if quick else 1024
    releases = [Version(wheel_installation(commit), commit) for commit in dict.fromkeys(map(short_hash, against))]
    journeys: dict[tuple[str, Version], list[Journey]] = defaultdict(list)
    with folder() as installation:
        ours = Version(install_wheel(REPOSITORY, installation))
        versions = [ours, *releases]
        for number in range(rounds):
            for mode in modes:
                for version in reversed(versions) if number % 2 else versions:
                    print(f"round {number + 1}, {mode}, {version.label(mode)}", flush=True)
                    idle_edits = version is ours and number == 0
                    journeys[mode, version].append(
                        run_journey(version, mode, workload, mebibytes, idle_edits=idle_edits)
                    )
    rows, notes = [], []
    for mode in modes:
        theirs = {release.label(mode): journeys[mode, release] for release in releases}
        rows += step_rows(mode, journeys[mode, ours], theirs) + edit_rows(mode, journeys[mode, ours])
        notes += [note for name, each in theirs.items() for note in release_notes(mode, name, each)]
    return rows, notes
