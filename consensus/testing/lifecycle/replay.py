"""Gives the log to the models, and compares what the callers have seen with their answers."""

from __future__ import annotations

import bisect
import math
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Sequence
from datetime import datetime
from typing import NamedTuple

from consensus.errors import Refused
from consensus.machines.timers.jobs import is_queue
from consensus.runtime.releases import NEWEST_RELEASE
from consensus.testing.lifecycle.history import Violation
from consensus.testing.lifecycle.jobs import PushedJob
from consensus.testing.lifecycle.model import Model
from consensus.testing.lifecycle.records import Answer, CallOutcome, RecordedCall, Records
from consensus.testing.lifecycle.values import short
from consensus.types import Entry


class ModelResult(NamedTuple):
    """An entry that a caller must have proposed, with the model's answer."""

    at: int
    text: str
    answer: Answer


class Span(NamedTuple):
    """The answers to a query in the states from index ``first`` to index ``last``."""

    first: int
    last: float
    answers: list[Answer]


class ModelReplay:
    """Applies the log to the models. ``times`` are all values that the group's clock has had."""

    def __init__(
        self, records: Records, models: dict[str, Model], times: Sequence[datetime]
    ) -> None:
        self.records = records
        self.models = models
        self.spans: defaultdict[RecordedCall, list[Span]] = defaultdict(list)
        self.tokens: defaultdict[str, dict[int, int]] = defaultdict(dict)
        """By machine, the index at which each value of ``Model.last_token`` first appeared."""
        self._times = times
        self._applied: defaultdict[Hashable, list[ModelResult]] = defaultdict(list)
        self._lowest: dict[RecordedCall, int] = {}
        """The lowest index that an answered call can have seen."""
        self._queries = [call for call in records.calls if not call.is_command and call.answers]
        self._queries += dict.fromkeys(it.call for it in records.subscriptions if it.call.method)
        self._identities = {
            call: models[call.machine].identify(call.method, call.arguments)
            for call in self._queries
        }
        self._floors = {call: self._floor(call) for call in self._queries}
        log = sorted(records.log.copy().items())
        self.last_index = log[-1][0] if log else 0
        machines = {name: model.machine for name, model in models.items()}
        queues = {name: it._raftyard_methods for name, it in machines.items() if is_queue(it)}
        for name, model in models.items():
            model.queues |= queues
            self._apply(model, [entry for _, (machine, entry) in log if machine == name])

    def _apply(self, model: Model, entries: Sequence[Entry]) -> None:
        upgraded_after = self.records.upgraded_after
        first = 0
        for entry in (*entries, None):
            last = math.inf if entry is None else entry.index - 1
            self._answer_queries(model, first, last)
            if upgraded_after is not None and upgraded_after <= last:
                upgraded_after = None
                model.upgrade()
                self._answer_queries(model, first, last)
            if entry is None:
                return
            first = entry.index
            model.timers.switch_index = self.records.switch_indexes.get(first, 0)
            if (timer := self.records.timer_runs.get(first)) and not timer.is_job:
                model.timers.run(timer, entry)
            model.restores = self.records.restores.get(first, ())
            answer = model.apply(entry, self.records.releases.get(first, NEWEST_RELEASE))
            self.tokens[model.subject.name].setdefault(model.last_token, first)
            if timer and timer.is_job and not answer.is_error:
                model.delivered.append(PushedJob.of_timer(model.subject.name, timer))
            if first in self.records.skipped and answer.is_error:
                answer = answer._replace(alternative=Answer.of_error(Refused()).exact)
            method, arguments = model.call_in(entry)
            if first > self.records.first_index and not timer and method in model.subject.examples:
                text = f"{model.subject.name}.{method}({short(arguments)}) at index {first}"
                key = model.identify(method, arguments)
                self._applied[key].append(ModelResult(first, text, answer))

    def _answer_queries(self, model: Model, first: int, last: float) -> None:
        if last < self.records.first_index:
            return
        known: dict[tuple[Hashable, datetime | None], Answer] = {}
        """By the call and the time, or None if the query does not read the time."""
        for call in self._queries:
            if call.machine != model.subject.name or (call.ended and call.ended.last_index < first):
                continue
            if last < self._floors[call]:
                continue
            identity, answers = self._identities[call], []
            for time in self._times_of(call):
                if (identity, None) not in known and (identity, time) not in known:
                    answer, reads_time = model.query(call, time)
                    known[identity, time if reads_time else None] = answer
                if timeless := known.get((identity, None)):
                    answers.append(timeless)
                    break
                answers.append(known[identity, time])
            self.spans[call].append(Span(first, last, answers))

    def _times_of(self, call: RecordedCall) -> Sequence[datetime]:
        start = bisect.bisect_left(self._times, call.began.time)
        end = bisect.bisect_right(self._times, call.ended.time) if call.ended else None
        return self._times[start:end]

    def _floor(self, query: RecordedCall) -> int:
        """Return a lower bound of ``lowest_index`` for a query, which needs no answer of a model.

        A command that was acknowledged before the query follows all that was applied at its start.
        """
        earlier = [
            call.began.last_index
            for call in self.records.calls
            if call.is_command and call.outcome is CallOutcome.ACKNOWLEDGED
            if call.ended and call.ended.order < query.began.order
        ]
        return max(earlier, default=0) if query.is_linearizable else 0

    def lowest_index(self, order: int) -> int:
        """Return an index that some caller had seen before the moment ``order``."""
        seen = [at for call, at in self._lowest.items() if call.ended and call.ended.order < order]
        return max(seen, default=self.records.first_index)

    def check_commands(self) -> None:
        """Each acknowledged command is applied once, an unknown one at most once, no other."""
        calls = defaultdict(list)
        for call in self.records.calls:
            if call.is_command:
                calls[self.models[call.machine].identify(call.method, call.arguments)].append(call)
        for key in dict.fromkeys([*calls, *self._applied]):
            self._match(calls[key], self._applied[key])

    def _match(self, calls: list[RecordedCall], entries: list[ModelResult]) -> None:
        """Pair equal calls with equal entries. Two one-sided matchings imply a complete one."""
        acknowledged = [call for call in calls if call.outcome is CallOutcome.ACKNOWLEDGED]
        if call := _unmatched(acknowledged, entries, _is_during):
            details = f"{call} returned {call.answers[0].text}, but was not applied during the call"
            raise Violation(1, "lost command", details)
        if call := _unmatched(acknowledged, entries, _fits):
            expected = [each.answer.text for each in entries if _is_during(call, each)]
            received = " and ".join(each.text for each in call.answers)
            details = f"{call} returned {received}; the model returns {' or '.join(expected)}"
            raise Violation(1, "wrong result", details)
        if entry := _unmatched(entries, calls, lambda entry, call: _fits(call, entry)):
            told = [f"{call} was {call.outcome.value} {call.error}" for call in calls[:5]]
            details = f"{entry.text} has no call. {'; '.join(told)}"
            raise Violation(1, "repeated or dropped command applied", details)
        for call in acknowledged:
            self._lowest[call] = min(each.at for each in entries if _fits(call, each))

    def check_queries(self) -> None:
        """Each answer is that of a state during the call, or of an older one if serializable."""
        answered = [call for call in self._queries if call.ended]
        for call in sorted(answered, key=lambda call: call.ended or ()):
            lowest = self.lowest_index(call.began.order) if call.is_linearizable else 0
            spans = [span for span in self.spans[call] if span.last >= lowest]
            found = next((each for each in spans if matches(call.answers[0], each)), None)
            if found is None:
                expected = dict.fromkeys(each.text for span in spans for each in span.answers)
                details = f"{call} returned {call.answers[0].text}; the model returns "
                raise Violation(1, "wrong answer", details + " or ".join(list(expected)[-3:]))
            if call.is_linearizable:
                self._lowest[call] = max(lowest, found.first)


def matches(answer: Answer, span: Span) -> bool:
    """Return whether a query can have this answer in a span."""
    return any(map(answer.matches, span.answers))


def _is_during(call: RecordedCall, entry: ModelResult) -> bool:
    return call.began.last_index < entry.at <= (call.ended.last_index if call.ended else math.inf)


def _fits(call: RecordedCall, entry: ModelResult) -> bool:
    return (
        call.outcome is not CallOutcome.DROPPED
        and _is_during(call, entry)
        and all(answer.matches(entry.answer) for answer in call.answers)
    )


def _unmatched[A, B](
    left: Iterable[A], right: Sequence[B], fits: Callable[[A, B], bool]
) -> A | None:
    """Return an item of ``left`` for which no partner in ``right`` remains (Kuhn's algorithm)."""
    partners: dict[int, A] = {}

    def assign(item: A, tried: set[int]) -> bool:
        for place, other in enumerate(right):
            if place not in tried and fits(item, other):
                tried.add(place)
                if place not in partners or assign(partners[place], tried):
                    partners[place] = item
                    return True
        return False

    return next((item for item in left if not assign(item, set())), None)
