"""Reads the annotations of attributes in a constructor. Python keeps them only in the source."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from types import FunctionType

from consensus.machines.source.fingerprints import definition_of


def annotation_texts(function: FunctionType) -> Iterator[tuple[str, str]]:
    """Yield each attribute that a function annotates, and the text of the annotation."""
    try:
        definition = definition_of(function.__code__)
    except OSError, SyntaxError:
        return
    for node in ast.walk(definition):
        match node:
            case ast.AnnAssign(ast.Attribute(attr=name), annotation):
                yield name, ast.unparse(annotation)
            case ast.Assign(
                [ast.Attribute(attr=name)], ast.Call(ast.Subscript(ast.Name("Table")) as kind)
            ):
                yield name, ast.unparse(kind)
