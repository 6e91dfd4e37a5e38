"""Runs seeds: one, or many in several processes within a time limit.

A seed is violated if its run ends with any exception: either an invariant does not hold, or the
program is defective.
"""

from __future__ import annotations

import gc
import hashlib
import json
import math
import os
import subprocess
import sys
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from contextlib import contextmanager
from itertools import chain, islice
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.checkers.verdict import Verdict
from chaos.nemesis.plan import Plan
from chaos.sim.eventloop import SECOND_US
from chaos.sim.invariants import Violation
from chaos.sim.options import SWARM, Options, options_of
from chaos.sim.plan import PlanRunner
from chaos.sim.pool import process_pool
from chaos.sim.pysyncobj.simulation import PySyncObjSimulation
from chaos.sim.simulation import FAULTY_SHARE, SECONDS, Simulation

NATIVE, PYSYNCOBJ = "native", "pysyncobj"
ENGINES: Final = (NATIVE, PYSYNCOBJ)
CHUNK: Final = 4
"""Seeds given to a worker at once: few, so that a time limit is kept."""
FRAMES_MAX: Final = 6
"""Innermost calls named when a run ends with an unexpected error."""
ACKNOWLEDGED_PER_S_MIN: Final = 1.0
"""Fewer acknowledged commands per simulated second, over all seeds, make the result invalid."""
EFFECTS: Final = (
    *("bit flip detected", "bits flipped", "change demote", "change grow", "change leader"),
    *("change learner", "change overhaul", "change promote", "change repair", "change replace"),
    *("change shrink", "changes in steps", "clock jumps", "compactions", "crash inside"),
    *("crash keep_all", "crash keep_prefix", "crash keep_some", "crash lose_all", "cut halves"),
    *("cut one", "cut one-way", "cut pair", "cut ring", "disk full refused"),
    *("leader connections lost", "members retired", "messages dropped by cuts", "messages lost"),
    *("messages repeated", "messages repeated late", "messages stalled", "pauses"),
    *("reordered writes", "repairs", "restore slices", "slow sync", "snapshots installed"),
    *("snapshots resumed", "sync failed", "torn write", "transfers", "unsynced names lost"),
    *("unsynced writes kept", "unsynced writes lost"),
    *("crash during a write", "messages during a sync", "ids reused", "returns without data"),
    *("rebuilds", "states requested"),
)
"""The counters of faults and changes that had an effect."""
REPLAY_TIMEOUT_S: Final = 600.0


@attrs.frozen(slots=True)
class SeedResult:
    """The result of one seed."""

    seed: int
    verdict: Verdict
    error: str
    digest: str
    seconds: float
    cpu_s: float
    events: int
    acknowledged: int
    counts: dict[str, int]
    options: dict[str, Any]


@attrs.define(slots=True)
class Summary:
    """The results of many seeds."""

    seeds: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    events: int = 0
    acknowledged: int = 0
    counts: Counter[str] = attrs.field(factory=Counter)
    violations: list[SeedResult] = attrs.field(factory=list)
    digests: dict[int, str] = attrs.field(factory=dict)

    def add(self, result: SeedResult) -> None:
        self.seeds += 1
        self.simulated_s += result.seconds
        self.cpu_s += result.cpu_s
        self.events += result.events
        self.acknowledged += result.acknowledged
        self.counts.update(result.counts)
        self.digests[result.seed] = result.digest
        if result.verdict is not Verdict.OK:
            self.violations.append(result)

    @property
    def without_effect(self) -> list[str]:
        """Faults and changes that had no effect in any seed so far."""
        return [effect for effect in EFFECTS if not self.counts[effect]]

    @property
    def ratio(self) -> float:
        return self.simulated_s / self.cpu_s if self.cpu_s else 0.0

    @property
    def verdict(self) -> Verdict:
        """Violated if any seed was; invalid if too few commands were acknowledged."""
        if self.violations:
            return Verdict.VIOLATED
        if not self.seeds or self.acknowledged < ACKNOWLEDGED_PER_S_MIN * self.simulated_s:
            return Verdict.INVALID
        return Verdict.OK


def run_seed(
    seed: int,
    seconds: float = SECONDS,
    log: Callable[[str], None] | None = None,
    engine: str = NATIVE,
    profile: str = SWARM,
    plan: Plan | None = None,
) -> SeedResult:
    """Run one seed, with random faults or those of a plan.

    ``log`` receives a readable line for each traced event.
    """
    with _young_garbage_only():  # outside the function, whose variables refer to the simulation
        return _run_seed(seed, seconds, log, engine, profile, plan)


def _run_seed(
    seed: int,
    seconds: float,
    log: Callable[[str], None] | None,
    engine: str,
    profile: str,
    plan: Plan | None,
) -> SeedResult:
    error = ""
    run: Simulation | PySyncObjSimulation | None = None
    began = time.process_time()
    try:
        if engine == PYSYNCOBJ:
            run = PySyncObjSimulation(seed, log=log)
        else:
            run = Simulation(seed, options_of(seed, profile) if plan is None else Options(), log)
            if plan is not None:
                PlanRunner(plan, run, int(seconds * FAULTY_SHARE * SECOND_US)).schedule()
        run.run(seconds)
    except Violation as violation:
        error = str(violation)
    except Exception as unexpected:
        error = f"{type(unexpected).__name__}: {unexpected} {_innermost_calls(unexpected)}"
    return SeedResult(
        seed=seed,
        verdict=Verdict.VIOLATED if error else Verdict.OK,
        error=error,
        digest=run.trace.digest if run else "",
        seconds=run.now / SECOND_US if run else 0.0,
        cpu_s=time.process_time() - began,
        events=run.events if run else 0,
        acknowledged=run.acknowledged if run else 0,
        counts=dict(sorted(run.counts.items())) if run else {},
        options=run.options.differences() if run else {},
    )


@contextmanager
def _young_garbage_only() -> Iterator[None]:
    """Collect only the youngest generation of garbage, once: this saves a tenth of a run's time."""
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        yield
        gc.collect(0)
    finally:
        if was_collecting:
            gc.enable()


def _innermost_calls(error: Exception) -> str:
    """Return the innermost calls of an error's traceback, innermost first."""
    frames = traceback.extract_tb(error.__traceback__)[-FRAMES_MAX:]
    places = [f"{Path(frame.filename).name}:{frame.lineno} {frame.name}" for frame in frames]
    return f"({' < '.join(reversed(places))})"


def seeds_of_commit(commit: str) -> Iterator[int]:
    """Yield an endless sequence of seeds, determined by a commit id."""
    number = 0
    while True:
        digest = hashlib.sha256(f"{commit} {number}".encode()).digest()
        yield int.from_bytes(digest[:6], "big")
        number += 1


def run_seeds(
    seeds: Iterable[int],
    report: Callable[[SeedResult], None],
    jobs: int = 1,
    time_limit_s: float | None = None,
    **settings: Any,
) -> None:
    """Run seeds in order in ``jobs`` processes, until all are done or the time limit is reached.

    The settings are those of ``run_seed``.
    """
    deadline = math.inf if time_limit_s is None else time.monotonic() + time_limit_s
    left = iter(seeds)
    if jobs == 1:
        for seed in left:
            report(run_seed(seed, **settings))
            if time.monotonic() >= deadline:
                return
        return
    with process_pool(jobs) as pool:
        running: set[Future[list[SeedResult]]] = set()
        while True:
            while len(running) < jobs + 1 and time.monotonic() < deadline:
                chunk = list(islice(left, CHUNK))
                if not chunk:
                    break
                running.add(pool.submit(_run_chunk, chunk, settings))
            if not running:
                return
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for result in chain.from_iterable(future.result() for future in done):
                report(result)


def _run_chunk(seeds: Sequence[int], settings: dict[str, Any]) -> list[SeedResult]:
    return [run_seed(seed, **settings) for seed in seeds]


def digests_elsewhere(seeds: Sequence[int], **settings: Any) -> dict[int, str]:
    """Run seeds in a new process with another ``PYTHONHASHSEED``, and return their trace hashes."""
    hash_seed = "1" if os.environ.get("PYTHONHASHSEED") == "2" else "2"
    finished = subprocess.run(
        [sys.executable, "-m", "chaos.sim.runner"],
        input=json.dumps([seeds, settings]),
        capture_output=True,
        text=True,
        timeout=REPLAY_TIMEOUT_S,
        env={**os.environ, "PYTHONHASHSEED": hash_seed},
    )
    if finished.returncode:
        raise RuntimeError(f"the replaying process failed: {finished.stderr.strip()}")
    return {int(seed): digest for seed, digest in json.loads(finished.stdout).items()}


if __name__ == "__main__":
    results = _run_chunk(*json.load(sys.stdin))
    json.dump({result.seed: result.digest for result in results}, sys.stdout)
