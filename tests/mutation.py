"""Planted bugs (mutants): a product function with one piece of its code replaced.

The tables of mutants are beside the tests that find them. A mutant refers to the function itself,
and its piece of code matches also where identifiers have been renamed since, so renames in the
product need no change in the tables.
"""

from __future__ import annotations

import functools
import importlib
import inspect
import io
import keyword
import sys
import textwrap
import tokenize
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import attrs
import pytest

_LAYOUT = {
    tokenize.COMMENT,
    tokenize.NL,
    tokenize.NEWLINE,
    tokenize.INDENT,
    tokenize.DEDENT,
    tokenize.ENDMARKER,
}


@attrs.frozen(slots=True)
class Mutant:
    """One planted bug.

    Args:
        name: what the product does wrong.
        function: the product's function, method or property.
        old: a piece of the function's code.
        new: its replacement.
        test: the test that finds the bug; None if a script of `tests.replayed` does.
        args: arguments of the test, besides pytest's fixtures.
    """

    name: str
    function: Any
    old: str
    new: str
    test: Callable[..., object] | None = None
    args: dict[str, Any] = attrs.field(factory=dict)

    def __attrs_post_init__(self) -> None:
        # Many mutants run only in slow tests. An outdated one is reported when it is collected.
        self._changed_source()

    def _changed_source(self) -> str:
        source = textwrap.dedent(inspect.getsource(_plain(self.function)))
        try:
            return replace_code(source, self.old, self.new)
        except ValueError as error:
            raise AssertionError(f"{self.name}: {self.target} {error}") from None

    @property
    def target(self) -> str:
        """The changed function, as "module:function" or "module:Class.method"."""
        function = _plain(self.function)
        return f"{function.__module__}:{function.__qualname__}"

    @property
    def killer(self) -> str:
        """The test that finds the bug, as "package.module:function"."""
        if self.test is None:
            return ""
        return f"{self.test.__module__.removeprefix('tests.consensus.')}:{self.test.__name__}"

    def apply(self, patch: pytest.MonkeyPatch) -> None:
        """Replace the function by its faulty version."""
        module_name, _, path = self.target.partition(":")
        module = importlib.import_module(module_name)
        *owners, attribute = path.split(".")
        owner: Any = functools.reduce(getattr, owners, module)
        original = vars(owner)[attribute]
        scope = dict(vars(module))
        exec("from __future__ import annotations\n" + self._changed_source(), scope)
        mutated = scope[attribute]
        if inspect.isfunction(mutated) and mutated.__closure__ is None:
            # The function must use the module's own globals, including what a test patches there.
            mutated = type(mutated)(mutated.__code__, vars(module), attribute, mutated.__defaults__)
            mutated.__kwdefaults__ = _plain(original).__kwdefaults__
        patch.setattr(owner, attribute, mutated)
        for name, other in list(sys.modules.items()):
            # Modules that imported the function by name have their own reference.
            if name.startswith(("consensus.", "kvstore.", "tests.")) and (
                vars(other).get(attribute) is original
            ):
                patch.setattr(other, attribute, mutated)


@contextmanager
def applied(mutant: Mutant) -> Iterator[None]:
    """Apply a mutant for the duration of the context."""
    with pytest.MonkeyPatch.context() as patch:
        mutant.apply(patch)
        yield


def replace_code(source: str, old: str, new: str) -> str:
    """Replace the only occurrence of a piece of code.

    If the text of `old` does not occur, an occurrence that differs only in its identifiers, each
    renamed consistently, is replaced by `new` with the same renames.

    Raises:
        ValueError: no such piece, or several that match equally well.
    """
    if source.count(old) == 1:
        return source.replace(old, new)
    wanted = _tokens(old)
    code = _tokens(source)
    matches: list[tuple[int, int, dict[str, str]]] = []
    for start in range(len(code) - len(wanted) + 1):
        renames = _renames(wanted, code[start : start + len(wanted)])
        if renames is not None:
            unchanged = sum(before == after for before, after in renames.items())
            matches.append((unchanged, start, renames))
    best = [match for match in matches if match[0] == max(matches, key=lambda m: m[0])[0]]
    if len(best) != 1:
        raise ValueError(f"has {len(best) or 'no'} pieces of code like {old!r}")
    _, start, renames = best[0]
    begin, end = code[start][1], code[start + len(wanted) - 1][2]
    before, after = old[: wanted[0][1]], old[wanted[-1][2] :]  # layout around the piece
    replacement = "".join(renames.get(part, part) for part in _words(new))
    return source[:begin] + replacement.removeprefix(before).removesuffix(after) + source[end:]


def _plain(function: Any) -> Any:
    """Return the function behind a property, class method or static method."""
    if isinstance(function, property):
        return function.fget
    return getattr(function, "__func__", function)


def _renames(
    old: list[tuple[str, int, int]], code: list[tuple[str, int, int]]
) -> dict[str, str] | None:
    """Return the names by which two token sequences differ; None if they differ otherwise."""
    renames: dict[str, str] = {}
    for (before, _, _), (after, _, _) in zip(old, code, strict=True):
        if _is_name(before) and _is_name(after):
            if renames.setdefault(before, after) != after:
                return None
        elif before != after:
            return None
    return renames if len(set(renames.values())) == len(renames) else None


def _is_name(token: str) -> bool:
    return token.isidentifier() and not keyword.iskeyword(token)


def _tokens(text: str) -> list[tuple[str, int, int]]:
    """Return the tokens of a piece of code, without its layout, with their start and end."""
    offsets = [0]
    for line in text.splitlines(keepends=True):
        offsets.append(offsets[-1] + len(line))
    found: list[tuple[str, int, int]] = []
    try:
        for token in tokenize.generate_tokens(io.StringIO(text).readline):
            if token.type not in _LAYOUT:
                start = offsets[token.start[0] - 1] + token.start[1]
                found.append((token.string, start, start + len(token.string)))
    except tokenize.TokenError, IndentationError:
        pass  # a piece of code may end within brackets or a block
    return found


def _words(text: str) -> list[str]:
    """Split code into identifiers and the text between them."""
    parts: list[str] = []
    for character in text:
        word = character.isalnum() or character == "_"
        if parts and word == (parts[-1][-1].isalnum() or parts[-1][-1] == "_"):
            parts[-1] += character
        else:
            parts.append(character)
    return parts
