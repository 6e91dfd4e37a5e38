"""Compares the result that a model expects with the recorded result of a call."""

from __future__ import annotations

import ast
import contextlib
import functools
from typing import Any

from chaos.history.format import Operation
from chaos.history.values import MachineTypes, as_json


class RecordedCall:
    """A call with the original values of its arguments and its result.

    Args:
        has_types: False if the result may have become JSON before it was recorded.
    """

    def __init__(self, operation: Operation, types: MachineTypes, has_types: bool = True) -> None:
        self._operation = operation
        self._types = types
        self._has_types = has_types
        self.arguments = self._decode(operation.input.get("values"), operation.input["args"])
        self._result = _with_lists(self._decode(operation.encoded_output, operation.output))

    def _decode(self, text: str | None, otherwise: Any) -> Any:
        return self._types.codec_of(self._operation.method).loads(text) if text else otherwise

    def returned(self, expected: Any) -> bool:
        """Return whether ``expected`` is the result, its JSON, or ``{"text": repr(result)}``."""
        operation = self._operation
        comparable = _with_lists(expected)
        if comparable == self._result or comparable == operation.output:
            return True
        if operation.encoded_output:
            # NaN and objects without ``__eq__`` equal no copy of themselves, but their texts do.
            with contextlib.suppress(TypeError):
                codec = self._types.codec_of(operation.method)
                if codec.dumps(comparable) == codec.dumps(self._result):
                    return True
        elif not self._has_types or _is_text(operation.output):
            expected = as_json(expected)
        if _is_text(expected) and _is_text(operation.output):
            recorded = _with_sorted_sets(operation.output["text"])
            return _with_sorted_sets(expected["text"]) == recorded
        return bool(expected == operation.output)


def _with_lists(value: Any) -> Any:
    """Replace tuples with lists, because the hashable state of a model has no lists."""
    if isinstance(value, list | tuple):
        return [_with_lists(item) for item in value]
    if isinstance(value, dict):
        return {key: _with_lists(item) for key, item in value.items()}
    return value


def _is_text(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() == {"text"} and isinstance(value["text"], str)


@functools.lru_cache(maxsize=4096)
def _with_sorted_sets(text: str) -> str:
    """Return a ``repr`` in a form that does not depend on the hash seed of a process."""
    try:
        tree = ast.parse(text, mode="eval")
    except SyntaxError, ValueError:
        return text
    return ast.dump(_SortSets().visit(tree)) if "{" in text or "set()" in text else text


class _SortSets(ast.NodeTransformer):
    """Writes each ``set`` and ``frozenset`` as a set with sorted items."""

    def visit_Set(self, node: ast.Set) -> ast.AST:
        return ast.Set(sorted(map(self.visit, node.elts), key=ast.dump))

    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        if isinstance(node.func, ast.Name) and node.func.id in ("set", "frozenset"):
            return node.args[0] if node.args else ast.Set([])
        return node
