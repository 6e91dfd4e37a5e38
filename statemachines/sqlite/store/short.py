"""Decides which statements the event loop attempts; see ``consensus.machines.short_calls``.

SQLite stops a statement only between two instructions, and some instructions take long: one counts
or deletes all rows of a table, another calls a function. So a statement runs in a thread until
another thread has examined its instructions. If it is then stopped, it returns to the threads for
some time. The decision affects only speed, never a result.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import Future
from typing import Any, Final

from statemachines.sqlite.syntax import first_word

RUNS_BEFORE_EXAMINATION: Final = 5
RUNS_AFTER_STOP: Final = 100
_STATEMENTS_MAX: Final = 1_000
_CHARACTERS_MAX: Final = 8_000
_INSTRUCTIONS_MAX: Final = 2_000
_SAVEPOINTS: Final = ("SAVEPOINT ", "RELEASE ", "ROLLBACK TO ")
_VERBS: Final = ("select", "insert", "update", "delete", "replace", "with", "values")
_LONG_INSTRUCTION: Final = re.compile("Count|Clear|Concat|V[A-Z].*")
"""Those that begin with V and a capital use a virtual table."""
_CALLS: Final = ("Function", "PureFunc", "Agg")
_SHORT_FUNCTIONS: Final = frozenset({
    "abs", "avg", "count", "current_date", "current_time", "current_timestamp", "date", "datetime",
    "json_valid", "julianday", "length", "lower", "max", "min", "nullif", "random", "round",
    "substr", "sum", "time", "total", "typeof", "unixepoch", "upper",
})  # fmt: skip


def can_be_stopped(program: Collection[Any], defined: Iterable[str]) -> bool:
    """Return whether all instructions are short.

    Args:
        program: the rows of EXPLAIN, which include the triggers.
        defined: the ``defined_names`` of the machine, whose Python code may take any time.
    """
    operands = []
    for _, instruction, _, _, _, operand, *_ in program:
        operands.append(text := str(operand).lower())
        if _LONG_INSTRUCTION.fullmatch(instruction):
            return False
        if instruction.startswith(_CALLS) and text.partition("(")[0] not in _SHORT_FUNCTIONS:
            return False
    for description in defined:
        if description.startswith("collation "):
            name = description.removeprefix("collation ")[:18]  # EXPLAIN shows no more
        else:
            name = description.removeprefix("SQL function ").rpartition("/")[0] + "("
        if any(name in text for text in operands):
            return False
    return len(program) <= _INSTRUCTIONS_MAX


class ShortStatements:
    """What the event loop knows about the statements of one database.

    Args:
        examine: begins ``can_be_stopped`` for a statement and its parameters in another thread.
    """

    def __init__(self, examine: Callable[[str, Any], Future[bool]]) -> None:
        self._examine = examine
        self._examination: tuple[str, Future[bool]] | None = None
        self._schema_changes = 0
        self._verdicts: dict[str, bool] = {}
        self._runs_in_threads: dict[str, int] = {}
        """How often each statement still runs in a thread."""

    def includes(self, sql: str, parameters: Any, schema_changes: int) -> bool:
        """Count a run of a statement, and return whether the loop should attempt it."""
        if schema_changes != self._schema_changes or len(self._runs_in_threads) > _STATEMENTS_MAX:
            self._schema_changes, self._examination = schema_changes, None
            self._verdicts, self._runs_in_threads = {}, {}
        if len(sql) > _CHARACTERS_MAX:
            return False
        if sql.startswith(_SAVEPOINTS):  # their names are rarely repeated
            return True
        if runs := self._runs_in_threads.get(sql, RUNS_BEFORE_EXAMINATION):
            self._runs_in_threads[sql] = runs - 1
            return False
        if sql not in self._verdicts:
            self._seek_verdict(sql, parameters)
        return self._verdicts.get(sql, False)

    def note_stop(self, sql: str) -> None:
        self._runs_in_threads[sql] = RUNS_AFTER_STOP

    def _seek_verdict(self, sql: str, parameters: Any) -> None:
        """Collect the running examination, and begin the next."""
        if self._examination is not None:
            examined, verdict = self._examination
            if not verdict.done():
                return
            self._examination = None
            if verdict.exception() is None:
                self._verdicts[examined] = verdict.result()
            else:  # its table may not be committed yet, or its parameters were wrong
                self.note_stop(examined)
            if examined == sql:
                return
        if first_word(sql) in _VERBS and "sqlite_s" not in sql.lower():
            self._examination = sql, self._examine(sql, parameters)
        else:
            self._verdicts[sql] = False
