"""The report of a run: one HTML page that needs no network and no other file.

A script draws the timeline from a JSON document in the page; everything else works without scripts.
"""

from __future__ import annotations

import json
import shlex
from pathlib import Path
from typing import Any, Final

from jinja2 import Environment, PackageLoader, StrictUndefined

from chaos.checkers.achieved import achieved_faults, achieved_load
from chaos.checkers.statediff import differing_members
from chaos.checkers.verdict import Kind, Verdict
from chaos.history.counts import count_methods
from chaos.history.format import History, is_other_system, next_release_of
from chaos.history.reader import read_history
from chaos.nemesis.faults import FAULT_TYPES
from chaos.report.causes import diagnose
from chaos.report.checks import Report, check_history
from chaos.report.diagram import draw
from chaos.report.explain import first_violation
from chaos.report.guide import NO_FAULT, guarantee_of, remedies_of
from chaos.report.timeline import OPERATIONS_SHOWN_MAX, timeline, whole

_ENVIRONMENT: Final = Environment(
    loader=PackageLoader("chaos.report", "assets"),
    autoescape=True,
    undefined=StrictUndefined,
    trim_blocks=True,
    lstrip_blocks=True,
)

REPORT_NAME: Final = "report.html"
FINDINGS_SHOWN_MAX: Final = 100

_VERDICT_TEXTS: Final = {
    Verdict.OK: "no violation was found",
    Verdict.VIOLATED: "the system broke a guarantee",
    Verdict.UNKNOWN: "no violation was found, but a check could not decide",
    Verdict.INVALID: "no violation was found, but this run did not test enough",
}


def render(template: str, **values: Any) -> str:
    """Return a page; all values are escaped."""
    return _ENVIRONMENT.get_template(template).render(**values)


def script_json(value: Any) -> str:
    """Return JSON that is safe inside a ``script`` element."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    return text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")


def write_report(history_path: Path, report: Report | None = None) -> Path:
    """Write the page of a history beside it, and return its path.

    Args:
        report: results of the checks; None to run them.

    Raises:
        HistoryError: the history cannot be read.
        WorkloadFailed: it names an unknown workload.
        OSError: the page cannot be written.
    """
    history = read_history(history_path)
    path = history_path.with_name(REPORT_NAME)
    text = page(history, report or check_history(history), str(history_path))
    path.write_text(text, encoding="utf-8", errors="backslashreplace")
    return path


def page(history: History, report: Report, source: str) -> str:
    """Return the HTML page of a history; ``source`` is its path."""
    violation = first_violation(history, report)
    data = timeline(history, violation.window if violation is not None else None)
    data["evidence"] = sorted(violation.evidence) if violation is not None else []
    diagram = None
    if violation is not None and violation.operations:
        diagram = draw(violation.operations, violation.evidence, whole(history).begin)
    counts = dict.fromkeys(("ok", "fail", "info"), 0)
    for operation in history.operations:
        counts[operation.outcome.value] += 1
    can_repeat = not history.header.get("origin", {}).get("obstacle")
    return render(
        "report.html.j2",
        title=title_of(history),
        verdict=report.verdict,
        guarantee_of=guarantee_of,
        diagnosis=diagnose(history, report.results),
        no_fault=NO_FAULT,
        remedies_of=remedies_of,
        is_other_system=is_other_system(history),
        untested=[finding for finding in report.findings if finding.kind is Kind.UNANSWERED],
        faults=data["faults"],
        availability=history.availability[:FINDINGS_SHOWN_MAX],
        fault_types=FAULT_TYPES,
        achieved_faults=achieved_faults(history),
        states=[state for state in history.states if state.parts],
        differing=differing_members(history.states),
        logs=Path(source).parent / "logs",
        can_shrink=violation is not None and can_repeat and achieved_faults(history).requested > 1,
        verdict_text=_VERDICT_TEXTS[report.verdict],
        facts=facts_of(history),
        counts=counts,
        methods=count_methods(history),
        violation=violation,
        diagram=diagram,
        results=report.results,
        findings=report.findings[:FINDINGS_SHOWN_MAX],
        findings_in_all=sum(report.counts.values()),
        replay=history.header.get("replay", ""),
        source=shlex.quote(source),
        data=script_json(data),
        operations_in_all=data["operations_in_all"],
        operations_shown=data["operations_shown"],
        operations_shown_max=OPERATIONS_SHOWN_MAX,
        header=json.dumps(_settings(history), ensure_ascii=False, indent=2),
    )


def title_of(history: History) -> str:
    header = history.header
    faults = " + ".join(header.get("faults", ()))
    if not faults:
        faults = "a plan of faults" if header.get("faults_expected") else "no faults"
    workload = header.get("workload", "register")
    target = header.get("machine") or header.get("target", "a history")
    return f"{target.rpartition(':')[2]}: {workload.rpartition(':')[2]} under {faults}"


def facts_of(history: History) -> dict[str, str]:
    header = history.header
    run = whole(history)
    facts = {
        "target": f"{header.get('target', '?')} {header.get('target_version', '')}".strip(),
        "seed": str(header.get("seed", "?")),
        "recorded": f"{(run.end - run.begin) / 1e9:.2f} s",
        "proxies": str(header.get("proxies", "?")),
    }
    faults, load = achieved_faults(history), achieved_load(history)
    if faults.requested:
        facts["faults"] = f"{faults.count} of {faults.requested} planned"
    if load.requested:
        facts["requested load"] = f"{load.requested:,} operations"
    if release := next_release_of(header):
        facts["next release"] = release
    cluster = header.get("cluster")
    if cluster:
        facts["cluster"] = f"{cluster.get('nodes', '?')} members"
        if not is_other_system(history):  # Another system need not use the suggested timing.
            facts["cluster"] += (
                f", heartbeat {cluster.get('heartbeat_ms')} ms, "
                f"election timeout {cluster.get('election_ms')} ms"
            )
    return facts


def _settings(history: History) -> dict[str, object]:
    """Return the header. For another system, omit the settings that it need not use."""
    omitted = ("cluster", "engine", "machine") if is_other_system(history) else ()
    return {name: value for name, value in history.header.items() if name not in omitted}
