"""Checks that an example uses only the public API."""

import ast
import importlib

from docs.tools.public import MODULES, PACKAGES, exports


def undocumented(source):
    """Return the imports that the reference lacks, and private attributes of other objects."""
    found = []
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names):
                found += [each.name for each in names if each.name.split(".")[0] in PACKAGES]
            case ast.ImportFrom(module, names) if module.split(".")[0] in PACKAGES:
                public = exports(importlib.import_module(module)) if module in MODULES else ()
                found += [each.name for each in names if each.name not in public]
            case ast.Attribute(owner, name) if name.startswith("_"):
                if ast.unparse(owner) != "self" or name.startswith("_raftyard"):
                    found.append(name)
    return found
