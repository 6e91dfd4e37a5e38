"""Python values as text: arguments, results, snapshots and hashes. See docs/library/MACHINES.md.

Only members need ``snapshot``, ``reader``, ``hashing`` and ``sampling``, so this file imports none
of them.
"""

from consensus.codec.errors import InvalidValue, NeedsUpgrade
from consensus.codec.kinds.classes import ClassTable
from consensus.codec.kinds.levels import Level, level_of
from consensus.codec.kinds.registry import register_type
from consensus.codec.plain import SCALARS, dumps_json, dumps_scalar
from consensus.codec.table.mapping import Table
from consensus.codec.table.view import TableView
from consensus.codec.values import ValueCodec

__all__ = [
    "SCALARS",
    "ClassTable",
    "InvalidValue",
    "Level",
    "NeedsUpgrade",
    "Table",
    "TableView",
    "ValueCodec",
    "dumps_json",
    "dumps_scalar",
    "level_of",
    "register_type",
]
