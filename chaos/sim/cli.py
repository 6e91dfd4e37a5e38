"""``chaos sim``: runs simulated clusters by seed, and replays violations."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterable, Mapping
from itertools import chain
from pathlib import Path
from typing import Any, Final

import click
import rich.console
from click.core import ParameterSource
from rich.markup import escape
from rich.table import Table

from chaos.checkers.verdict import Verdict, worst
from chaos.nemesis.plan import Plan, PlanError, read_plan
from chaos.sim.options import PROFILES, SWARM
from chaos.sim.plan import check_simulable
from chaos.sim.pool import jobs_option
from chaos.sim.runner import (
    ENGINES,
    NATIVE,
    SeedResult,
    Summary,
    digests_elsewhere,
    run_seeds,
    seeds_of_commit,
)
from chaos.sim.simulation import FAULTY_SHARE, SECONDS

EXIT_CODES: Final = {Verdict.OK: 0, Verdict.VIOLATED: 1, Verdict.INVALID: 2}
PROGRESS_EVERY_S: Final = 60.0
"""Real seconds between two progress lines if the output is not a terminal."""

seconds_option = click.option(
    "--seconds",
    type=click.FloatRange(min=10, max=3600),
    default=SECONDS,
    help="Simulated duration of each run.",
)
profile_option = click.option(
    "--profile",
    type=click.Choice(PROFILES),
    default=SWARM,
    help="swarm: each seed picks its own mix of faults. kill-all: all members lose power at the "
    "same time.",
)


def refuse_options(reason: str, *names: str) -> None:
    """Refuse options that were given and do not go with another argument."""
    context = click.get_current_context()
    for name in names:
        if context.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            raise click.UsageError(f"--{name} cannot be used with {reason}")


@click.command()
@click.option("--seeds", type=click.IntRange(min=0), default=200, help="Number of seeds to run.")
@click.option("--start", type=click.IntRange(min=0), default=0, help="The first seed.")
@click.option(
    "--from-commit",
    metavar="HASH",
    help="Continue with seeds derived from this commit ID until the time limit.",
)
@seconds_option
@jobs_option
@click.option(
    "--time-limit",
    type=click.FloatRange(min=1),
    help="Do not start more seeds after this many wall-clock seconds.",
)
@click.option(
    "--replay",
    type=click.IntRange(min=0),
    default=0,
    help="Run this many of the seeds again in another process, and compare the traces.",
)
@click.option("--seed", type=click.IntRange(min=0), help="Run this one seed only.")
@click.option(
    "--engine",
    type=click.Choice(ENGINES),
    default=NATIVE,
    help="native, or the unmodified PySyncObj library, which loses data.",
)
@profile_option
@click.option(
    "--plan",
    "plan_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Inject the faults of this plan (see chaos plan) instead of random ones.",
)
@click.option("--trace", is_flag=True, help="With --seed: print all events.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def sim(
    seeds: int,
    start: int,
    from_commit: str | None,
    seconds: float,
    jobs: int,
    time_limit: float | None,
    replay: int,
    seed: int | None,
    engine: str,
    profile: str,
    plan_path: Path | None,
    trace: bool,
    as_json: bool,
) -> None:
    """Simulate whole clusters under random faults, each in a single process.

    The clock, network and disks are simulated, while the Raft core, the log and the engine's driver
    are the real code. Raft's invariants are checked after every event. The same seed always
    produces the same run.

    PySyncObj runs unmodified. Its processes are killed, but its hosts never lose power, and only
    the results that clients see are checked.

    \b
    Examples:
      chaos sim --seeds 1000 --jobs 2
      chaos sim --seed 7841 --trace
      chaos sim --seeds 200 --from-commit $(git rev-parse HEAD) --time-limit 180 --replay 50
    """
    if engine != NATIVE and profile != SWARM:
        raise click.UsageError("--profile requires --engine native: PySyncObj has its own faults")
    if trace and (seed is None or as_json):
        raise click.UsageError("--trace requires --seed and excludes --json")
    if from_commit is not None and time_limit is None:
        raise click.UsageError("--from-commit continues without end: give --time-limit too")
    if plan_path and (engine, profile, from_commit, replay) != (NATIVE, SWARM, None, 0):
        raise click.UsageError(
            "--plan can be used with --seed or --seeds, --start and --seconds only"
        )
    if not seeds and from_commit is None and seed is None:
        raise click.UsageError("--seeds 0 runs nothing without --from-commit")
    settings: dict[str, Any] = {"seconds": seconds, "engine": engine, "profile": profile}
    if plan_path is not None:
        plan = settings["plan"] = _read_plan(plan_path)
        settings["seconds"] = max(seconds, (plan.seconds + 1) / FAULTY_SHARE)
    options = "" if engine == NATIVE else f" --engine {engine}"
    options += "" if profile == SWARM else f" --profile {profile}"
    options += "" if plan_path is None else f" --plan {plan_path}"
    output = _Output(settings, options, as_json)
    planned = range(start, start + seeds)
    chosen: Iterable[int] = planned
    if seed is not None:
        planned = chosen = range(seed, seed + 1)
        jobs = 1
    elif from_commit is not None:
        chosen = chain(planned, seeds_of_commit(from_commit))
    verdict = Verdict.INVALID
    try:
        log = click.echo if trace else None
        with output.status:
            run_seeds(chosen, output.add, jobs, time_limit, log=log, **settings)
        output.print_rest(planned)
        verdict = output.replay(replay, settings)
    except KeyboardInterrupt:
        output.print("interrupted")
        verdict = worst([verdict, output.summary.verdict])
    except RuntimeError as error:
        raise click.ClickException(str(error)) from error
    output.finish(verdict)
    sys.exit(EXIT_CODES[verdict])


def _read_plan(path: Path) -> Plan:
    try:
        plan = read_plan(path)
        check_simulable(plan)
    except PlanError as error:
        raise click.BadParameter(str(error), param_hint="--plan") from error
    return plan


class _Output:
    """Prints results, progress and a summary, as text or as one JSON document.

    ``options`` are those of the command, besides the length of a run, that reproduce a seed.
    """

    def __init__(self, settings: Mapping[str, Any], options: str, as_json: bool) -> None:
        self.summary = Summary()
        self._last: SeedResult | None = None
        self._seconds = settings["seconds"]
        self._options = options
        self._as_json = as_json
        self._console = rich.console.Console(quiet=as_json, highlight=False)
        self.status = self._console.status("running")
        self._began = self._printed = time.monotonic()
        self._replayed = 0
        self._differing: list[int] = []

    def print(self, text: str) -> None:
        self._console.print(escape(text), soft_wrap=True)

    def add(self, result: SeedResult) -> None:
        self._last = result
        self.summary.add(result)
        if result.verdict is not Verdict.OK:
            self._print_violation(result)
        now = time.monotonic()
        progress = f"{self._statistics()}, {now - self._began:.0f} s"
        self.status.update(escape(progress))
        if not self._console.is_terminal and now - self._printed >= PROGRESS_EVERY_S:
            self._printed = now
            self.print(progress)

    def print_rest(self, planned: range) -> None:
        """Print how to run the seeds that the time limit left out."""
        rest = set(planned) - set(self.summary.digests)
        if rest:
            self.print(f"time limit reached; for the rest: --start {min(rest)} --seeds {len(rest)}")

    def replay(self, seeds: int, settings: Mapping[str, Any]) -> Verdict:
        """Run the first seeds again in another process; return the verdict on all runs."""
        again = sorted(self.summary.digests)[:seeds]
        self._replayed = len(again)
        elsewhere = digests_elsewhere(again, **settings) if again else {}
        self._differing = [
            seed for seed, digest in elsewhere.items() if digest != self.summary.digests[seed]
        ]
        return Verdict.VIOLATED if self._differing else self.summary.verdict

    def finish(self, verdict: Verdict) -> None:
        if self._as_json:
            click.echo(json.dumps(self._document(verdict), ensure_ascii=False, indent=2))
            return
        summary = self.summary
        if summary.seeds == 1 and self._last is not None:
            options = ", ".join(f"{name}={value}" for name, value in self._last.options.items())
            self.print(f"seed {self._last.seed}: {options or 'default options'}")
            self.print(f"trace hash {self._last.digest}")
        table = Table("event", "times", title="what happened", title_justify="left")
        for name, times in sorted(summary.counts.items()):
            table.add_row(escape(name), f"{times:,}")
        self._console.print(table)
        if summary.seeds > 1 and not self._options and summary.without_effect:
            self.print(f"never in these seeds: {', '.join(summary.without_effect)}")
        for seed in self._differing:
            self.print(f"seed {seed} has another trace in another process")
        if self._replayed and not self._differing:
            self.print(f"{self._replayed} seeds replayed in another process: the same traces")
        self.print(self._statistics())
        self.print(f"verdict {verdict.value}")

    def _statistics(self) -> str:
        summary = self.summary
        return (
            f"{summary.seeds} seeds, {summary.simulated_s / 3600:.2f} simulated hours in "
            f"{summary.cpu_s:.1f} s of CPU: {summary.ratio:.0f} times real time per core; "
            f"{summary.events:,} events, {summary.acknowledged:,} commands acknowledged, "
            f"{len(summary.violations)} seeds violated"
        )

    def _replay_command(self, seed: int) -> str:
        return f"chaos sim --seed {seed} --seconds {self._seconds:g}{self._options} --trace"

    def _print_violation(self, result: SeedResult) -> None:
        self._console.print(f"[bold red]violated[/]: {escape(result.error)}", soft_wrap=True)
        self.print(f"  seed {result.seed} at {result.seconds:.3f} s")
        self.print(f"  options {json.dumps(result.options, sort_keys=True)}")
        self.print(f"  replay: {self._replay_command(result.seed)}")
        if "--engine" not in self._options and "--plan" not in self._options:
            length = f"--seconds {self._seconds:g}"
            self.print(f"  shrink: chaos shrink {result.seed} {length}{self._options}")

    def _document(self, verdict: Verdict) -> dict[str, Any]:
        summary = self.summary
        return {
            "verdict": verdict.value,
            "seeds": summary.seeds,
            "simulated_hours": round(summary.simulated_s / 3600, 4),
            "cpu_s": round(summary.cpu_s, 2),
            "times_real_time": round(summary.ratio, 1),
            "events": summary.events,
            "acknowledged": summary.acknowledged,
            "replayed": self._replayed,
            "replayed_differently": self._differing,
            "counts": dict(sorted(summary.counts.items())),
            "without_effect": [] if self._options else summary.without_effect,
            "violations": [
                {
                    "seed": result.seed,
                    "error": result.error,
                    "options": result.options,
                    "replay": self._replay_command(result.seed),
                }
                for result in summary.violations
            ],
            "hashes": {str(seed): digest for seed, digest in summary.digests.items()}
            if summary.seeds == 1
            else {},
        }
