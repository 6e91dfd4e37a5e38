"""Runs many histories in several processes, and reports what has occurred in them."""

from __future__ import annotations

import argparse
import faulthandler
import functools
import gc
import hashlib
import logging
import multiprocessing
import os
import sys
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from typing import Any, NamedTuple

from consensus.testing.lifecycle import Lifecycle
from consensus.testing.lifecycle.registry import OPERATIONS
from consensus.testing.lifecycle.search import PATIENCE_S, SEEDS_PER_EXAMPLES
from tests.lifecycle import refactorings
from tests.lifecycle.bursts import RolloutsWithBursts, SwitchesWithBursts, WithBursts
from tests.lifecycle.divergences.search import Divergences
from tests.lifecycle.machines import subjects

HANG_S = 900
REFACTORING_EVERY = 10
"""One of so many histories deploys a release from the matrix of refactorings."""
SWITCHES_EVERY = 5
"""One of so many histories of ``--seeds`` has switches between programs."""
ROLLOUTS_EVERY = 5
"""One of so many histories deploys its programs by rolling restarts."""
DIVERGENCES_EVERY = 10
"""In one of so many histories, the members diverge."""
BURSTS_EVERY = 3
"""One of so many histories has bursts."""


class Report(NamedTuple):
    seed: int
    steps: int
    counts: Counter[str]
    cpu_s: float
    kind: str = ""
    failure: str = ""


@functools.cache
def lifecycle(machines: str, without: str, patience_s: float) -> Lifecycle:
    chosen = [each for each in subjects() if not machines or each.name in machines.split(",")]
    return WithBursts(*chosen, without=without.split(",") if without else (), patience_s=patience_s)


@functools.cache
def switches(without: str, patience_s: float) -> Lifecycle:
    return SwitchesWithBursts(without=without.split(",") if without else (), patience_s=patience_s)


@functools.cache
def rollouts(without: str, patience_s: float) -> Lifecycle:
    return RolloutsWithBursts(without=without.split(",") if without else (), patience_s=patience_s)


@functools.cache
def divergences(without: str, patience_s: float) -> Lifecycle:
    return Divergences(without=without.split(",") if without else (), patience_s=patience_s)


def has_all_kinds(options: argparse.Namespace) -> bool:
    return not (options.machines or options.switches or options.rollouts or options.divergences)


def lifecycle_of(seed: int, options: argparse.Namespace) -> Lifecycle:
    without = options.without
    if seed % BURSTS_EVERY and not options.bursts:
        without = f"{without},burst".lstrip(",")
    if options.divergences or (has_all_kinds(options) and seed % DIVERGENCES_EVERY == 6):
        return divergences(without, options.patience)
    if options.rollouts or (has_all_kinds(options) and seed % ROLLOUTS_EVERY == 3):
        return rollouts(without, options.patience)
    is_sample = not options.machines and seed in options.seeds and seed % SWITCHES_EVERY == 2
    if options.switches or is_sample:
        return switches(without, options.patience)
    return lifecycle(options.machines, without, options.patience)


def run_refactoring(seed: int) -> Report:
    began_s, steps, failure = time.process_time(), list[str](), ""
    try:
        refactorings.explore(seed, steps)
    except Exception:
        failure = f"{traceback.format_exc()}{', '.join(steps)}"
    counts = Counter(["setup with a refactoring"])
    return Report(seed, len(steps), counts, time.process_time() - began_s, "refactoring", failure)


def run_seed(seed: int, options: argparse.Namespace) -> Report:
    """Run one history, and shrink it if it fails."""
    faulthandler.dump_traceback_later(HANG_S + options.shrink, exit=True)
    test = lifecycle_of(seed, options)
    began_s = time.process_time()
    try:
        if has_all_kinds(options) and seed % REFACTORING_EVERY == REFACTORING_EVERY - 1:
            return run_refactoring(seed)
        result = test.explore(seed, options.steps)
        report = Report(
            seed, len(result.history.steps), result.counts, time.process_time() - began_s
        )
        if result.violation is None:
            return report
        first = result.violation
        result = test.shrink(result, options.shrink)
        cause = "".join(traceback.format_exception(first.__cause__)) if first.__cause__ else ""
        return report._replace(
            kind=first.kind, failure=f"{cause}{result.violation}\n{result.history}"
        )
    except Exception as error:
        return Report(seed, 0, Counter(), 0, type(error).__name__, traceback.format_exc())
    finally:
        faulthandler.cancel_dump_traceback_later()
        gc.collect()
        gc.freeze()  # each trial of a migration collects all objects that are not frozen


def seed_range(text: str) -> range:
    first, _, last = text.partition("..")
    return range(int(first), int(last or first) + 1)


def seeds_of(options: argparse.Namespace) -> Iterator[int]:
    """Yield the given seeds, then those of the commit."""
    yield from options.seeds
    if options.from_commit:
        digest = hashlib.sha256(options.from_commit.encode()).digest()
        first = int.from_bytes(digest[:3]) * SEEDS_PER_EXAMPLES
        yield from range(first, first + SEEDS_PER_EXAMPLES)


def use_one_core(numbers: Any) -> None:
    """The threads of a history pass the GIL to each other, which is cheaper on one core."""
    if hasattr(os, "sched_setaffinity"):
        cores = sorted(os.sched_getaffinity(0))
        os.sched_setaffinity(0, [cores[numbers.get() % len(cores)]])


def run_all(options: argparse.Namespace) -> Iterator[Report]:
    """Yield the report of each history. No history begins after the time limit."""
    ends_s = time.monotonic() + options.time_limit
    # The processes inherit the examples of the first seeds.
    for subject in lifecycle_of(0, options).subjects.values():
        for examples in subject.examples.values():
            examples.draw(next(seeds_of(options)) // SEEDS_PER_EXAMPLES)
    gc.freeze()
    gc.set_threshold(20_000)
    running: set[Future[Report]] = set()
    context = multiprocessing.get_context("fork")
    numbers = context.SimpleQueue()
    for number in range(options.jobs):
        numbers.put(number)
    with ProcessPoolExecutor(options.jobs, context, use_one_core, (numbers,)) as pool:
        for seed in seeds_of(options):
            if len(running) >= options.jobs:
                done, running = wait(running, return_when=FIRST_COMPLETED)
                yield from (future.result() for future in done)
            if time.monotonic() >= ends_s:
                break
            running.add(pool.submit(run_seed, seed, options))
        yield from (future.result() for future in running)


def print_counts(counts: Counter[str]) -> None:
    for kind in ("machine", "setup", "caller", "outcome", "error", "event"):
        found = sorted(
            (key.partition(" ")[2], n) for key, n in counts.items() if key.startswith(kind)
        )
        print(f"{kind}s:", ", ".join(f"{name} {n}" for name, n in found))
    lasting = [it for it in OPERATIONS if any(key.endswith(f" during {it}") for key in counts)]
    print("\nHow often each operation began, and how often during each other operation:\n")
    print("| operation | all |", " | ".join(lasting), "|")
    print("|---" * (len(lasting) + 2) + "|")
    for name in OPERATIONS:
        pairs = [str(counts[f"pair {name} during {other}"]) for other in lasting]
        print(f"| {name} | {counts[f'operation {name}']} |", " | ".join(pairs), "|")


def print_releases(reports: list[Report]) -> None:
    """Print for each kind of bad release how many histories have had each outcome."""
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for report in reports:
        keys = [key.removeprefix("release ") for key in report.counts if key.startswith("release ")]
        for kind, outcome in (key.split(": ") for key in keys):
            if outcome == "published":
                outcome = "FAILED" if report.failure else "passed"
            outcomes[kind][outcome] += 1
    print("\nHistories with each kind of bad release:\n")
    for kind, counts in sorted(outcomes.items()):
        print(f"{kind}:", ", ".join(f"{outcome} {n}" for outcome, n in counts.most_common()))


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.lifecycle", description=__doc__)
    add = parser.add_argument
    add("--seeds", type=seed_range, default=range(0), metavar="A..B", help="both included")
    add("--from-commit", metavar="SHA", help="then run up to 1,000 seeds derived from this text")
    add("--steps", type=int, default=50)
    add("--jobs", type=int, default=3 * (os.cpu_count() or 1), help="histories at once")
    add("--time-limit", type=float, default=float("inf"), metavar="S", help="for new histories")
    add("--shrink", type=float, default=60, metavar="S", help="time for shrinking each failure")
    add("--patience", type=float, default=PATIENCE_S, metavar="S", help="time for a recovery")
    add("--machines", default="", metavar="A,B", help="use only these machines")
    add("--switches", action="store_true", help="run only histories with switches")
    add("--rollouts", action="store_true", help="run only histories with rolling restarts")
    add("--divergences", action="store_true", help="only histories that diverge")
    add("--bursts", action="store_true", help="add bursts to all histories")
    add("--without", default="", metavar="A,B", help="omit these operations")
    options = parser.parse_args()
    if not (options.seeds or options.from_commit):
        parser.error("give --seeds or --from-commit")
    logging.disable(logging.CRITICAL)
    began_s, reports = time.monotonic(), []
    for report in run_all(options):
        reports.append(report)
        if report.failure:
            print(
                f"--- seed {report.seed}, {report.cpu_s:.1f} CPU s\n{report.failure}\n", flush=True
            )
    print_counts(sum((report.counts for report in reports), Counter()))
    print_releases(reports)
    failures = Counter(report.kind for report in reports if report.failure)
    cpu_s = sum(report.cpu_s for report in reports) / max(1, len(reports))
    print(
        f"\n{len(reports)} histories with {sum(report.steps for report in reports)} steps in "
        f"{time.monotonic() - began_s:.0f} s, {cpu_s:.2f} CPU seconds each: "
        f"{failures.total()} failed {dict(failures) or ''}"
    )
    if failures:
        print("failed seeds:", *sorted(report.seed for report in reports if report.failure))
    return 1 if failures or not reports else 0


if __name__ == "__main__":
    sys.exit(main())
