"""Speeds up bulk imports, by freeing each item of a long argument once the loop has passed it.

Each lookup in a ``Table`` re-examines all rows that the command can still reach, because they may
have been modified (see ``overlay``). If the rows come from a list argument, that is every row
inserted so far, and the import takes quadratic time.

So a ``list`` or ``dict`` argument is replaced with iterators that drop their items, if the method's
bytecode proves that it cannot notice. Each use of the parameter must be one of the following, and
each loop must run at most once:

- ``for row in rows``, or ``for n, row in enumerate(rows)``
- ``for key, row in rows.items()``, or ``for row in rows.values()``
- ``len(rows)``, or ``if rows``

Any other use, and any unknown instruction, leaves the argument as it is, which costs only time.
"""

from __future__ import annotations

import dis
import functools
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import tee
from operator import itemgetter
from types import CodeType, FunctionType
from typing import Any, Final, NamedTuple

from consensus.codec.ownership import are_private
from consensus.machines.signatures.encoding import Call
from consensus.machines.source.code import calls_id
from consensus.runtime import fast_paths

ITEMS_MIN: Final = fast_paths.limit(200, large=2)
COMMAND_BYTES_MIN: Final = 2 * ITEMS_MIN
"""A shorter command cannot have an argument with ``ITEMS_MIN`` items."""

_INSPECTING: Final = frozenset(
    {"locals", "vars", "eval", "exec", "breakpoint", "f_locals", "_getframe", "currentframe"}
)
"""Names with which a function could read a parameter without naming it."""
_WITHOUT_EFFECT: Final = frozenset({"EXTENDED_ARG", "PRECALL", "PUSH_NULL", "KW_NAMES", "NOP"})
_LOADS: Final = frozenset({"LOAD_FAST", "LOAD_FAST_BORROW"})
_JUMPS: Final = frozenset({*dis.hasjrel, *dis.hasjabs})
_ENDS: Final = frozenset(
    {"RETURN_VALUE", "RETURN_CONST", "RAISE_VARARGS", "RERAISE"}
    | {"JUMP_FORWARD", "JUMP_BACKWARD", "JUMP_BACKWARD_NO_INTERRUPT"}
)
"""Execution never falls through from these instructions to the next one."""
_COMPREHENSION: Final = ("LOAD_FAST_AND_CLEAR", "SWAP", "BUILD_", "SWAP", "GET_ITER")
"""In newer versions of Python, this follows the iterable of a comprehension with one variable."""
_TRUTH_TESTS: Final = frozenset(
    {"TO_BOOL", "UNARY_NOT"}
    | {f"POP_JUMP_{way}IF_{value}" for way in ("", "FORWARD_") for value in ("TRUE", "FALSE")}
)


class _Uses(NamedTuple):
    """How a function uses a parameter that appears only as in ``for``, ``len()`` or ``if``."""

    loops: int
    """The number of loops over it, including loops over its ``items()`` or ``values()``."""
    needs_mapping: bool
    """Whether the function calls ``items()`` or ``values()``, which must still fail for a list."""


def release_items(
    machine: type, function: Callable[..., Any], arguments: dict[str, Any], call: Call
) -> None:
    """Replace each long argument that ``function`` only loops over with a stand-in that drains."""
    if not fast_paths.USES_INTERNALS:
        return
    for name in arguments:
        kind = type(arguments[name])
        if kind not in (list, dict) or len(arguments[name]) < ITEMS_MIN:
            continue
        uses = _uses_of(function, name) if type(function) is FunctionType else None
        if uses is None or (uses.needs_mapping and kind is list) or calls_id(machine):
            continue
        call.arguments = {}  # it may refer to the same objects, and would keep them reachable
        if are_private([arguments[name]]):  # no other argument, and no default value, has it
            replacement = _Items if kind is list else _Pairs
            arguments[name] = replacement(arguments[name], uses.loops)


class _Items:
    """Stands in for a list argument, and frees each item once every loop has passed it.

    ``loops`` is the number of loops over the argument in the method. With two
    ``for order in orders`` loops, both get all orders: the first frees none, and the second frees
    each as it goes. ``len()`` always gives the original length.
    """

    def __init__(self, items: Iterable[Any], loops: int) -> None:
        remaining = deque(items)
        self._length = len(remaining)
        self._iterators = list(tee((remaining.popleft() for _ in range(self._length)), loops))

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[Any]:
        return self._iterators.pop()


class _Pairs:
    """Stands in for a ``dict`` argument, and frees each item once every loop has passed it.

    ``loops`` is the number of loops over the argument in the method. Each gets all the items.
    """

    def __init__(self, mapping: dict[Any, Any], loops: int) -> None:
        self._items = _Items(mapping.items(), loops)

    def __len__(self) -> int:
        return len(self._items)

    def __iter__(self) -> Iterator[Any]:
        return map(itemgetter(0), self._items)

    def values(self) -> Iterator[Any]:
        return map(itemgetter(1), self._items)

    def items(self) -> Iterator[Any]:
        return iter(self._items)


@functools.lru_cache(maxsize=1024)
def _uses_of(function: FunctionType, name: str) -> _Uses | None:
    """Analyse how a function uses the parameter ``name``; None if it is unsafe to replace."""
    code = function.__code__
    parameters = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    if name not in parameters or name in code.co_cellvars or _INSPECTING & {*code.co_names}:
        return None
    if not function.__globals__.keys().isdisjoint({"len", "enumerate"}):
        return None
    steps = [each for each in dis.get_instructions(code) if each.opname not in _WITHOUT_EFFECT]
    jump_targets = {each.argval for each in steps if each.opcode in _JUMPS}
    loops, needs_mapping = 0, False
    for at, step in enumerate(steps):
        if not _names_variable(step, name):
            continue
        if not _only_loads(step, name):
            return None
        before, after = steps[at - 1], steps[at + 1 :]
        # After a jump to the load, another value than that of ``before`` can be on the stack.
        has_jump = any(before.offset < target <= step.offset for target in jump_targets)
        callee = "" if has_jump else _called_global(before, step, after)
        if callee == "len" or after[0].opname in _TRUTH_TESTS:
            continue
        is_of_mapping = _iterates_view(after)
        iterates = callee == "enumerate" or is_of_mapping or _iterates(after)
        if not iterates or _can_repeat(code, step.offset):
            return None
        loops += 1
        needs_mapping |= is_of_mapping
    return _Uses(loops, needs_mapping)


def _names_variable(step: dis.Instruction, name: str) -> bool:
    names = step.argval if type(step.argval) is tuple else [step.argval]
    return (step.opcode in dis.haslocal or "FAST" in step.opname) and name in names


def _only_loads(step: dis.Instruction, name: str) -> bool:
    """Return whether ``step``, an instruction that mentions the variable ``name``, just loads it.

    For ``rows``, ``LOAD_FAST rows`` does, and ``STORE_FAST rows`` does not. An instruction with two
    variables counts only if it loads ``rows`` last, as ``LOAD_FAST_LOAD_FAST (self, rows)`` does.
    """
    if type(step.argval) is not tuple:
        return step.opname in _LOADS
    first, second = step.argval  # two operations in one instruction
    return first != name == second and step.opname.endswith(tuple(_LOADS))


def _called_global(
    before: dis.Instruction, load: dis.Instruction, after: Sequence[dis.Instruction]
) -> str:
    """If ``load`` passes a variable to a global function, as in ``len(rows)``, return its name.

    ``before`` and ``after`` are the surrounding instructions. The result is "" for any other use.
    """
    if before.opname != "LOAD_GLOBAL" or load.opname not in _LOADS:
        return ""
    has_start = after[0].opname in ("LOAD_CONST", "LOAD_SMALL_INT")  # as in enumerate(rows, 1)
    call = after[has_start]
    return before.argval if call.opname == "CALL" and call.arg == 1 + has_start else ""


def _iterates_view(after: Sequence[dis.Instruction]) -> bool:
    """Return whether the instructions after loading ``x`` loop over its items or values.

    That is, whether they are ``for ... in x.items()`` or ``for ... in x.values()``.
    """
    if after[0].opname not in ("LOAD_METHOD", "LOAD_ATTR"):
        return False
    is_called = after[1].opname == "CALL" and after[1].arg == 0
    return after[0].argval in ("items", "values") and is_called and _iterates(after[2:])


def _iterates(after: Sequence[dis.Instruction]) -> bool:
    """Return whether the instructions after loading ``x`` are ``for ... in x``."""
    names = [step.opname for step in after[: len(_COMPREHENSION)]]
    is_comprehension = all(map(str.startswith, names, _COMPREHENSION)) and after[1].arg == 2
    return names[0] == "GET_ITER" or is_comprehension


def _can_repeat(code: CodeType, offset: int) -> bool:
    """Return whether the instruction at ``offset`` can run twice in one call, as in a loop body."""
    bytecode: Any = dis.Bytecode(code)
    steps = list(bytecode)
    successors: dict[int, list[int]] = {step.offset: [] for step in steps}
    for step, following in zip(steps, [*steps[1:], None], strict=True):
        targets = successors[step.offset]
        if following is not None and step.opname not in _ENDS:
            targets.append(following.offset)
        if step.opcode in _JUMPS:
            targets.append(step.argval)
        targets += [
            it.target for it in bytecode.exception_entries if it.start <= step.offset < it.end
        ]
    reached: set[int] = set()
    pending = list(successors[offset])
    while pending:
        if (current := pending.pop()) not in reached:
            reached.add(current)
            pending += successors[current]
    return offset in reached
