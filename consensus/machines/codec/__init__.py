"""Python values as text: arguments, results, snapshots and hashes. See docs/TYPES.md."""

from consensus.machines.codec.classes import ClassTable
from consensus.machines.codec.errors import InvalidValue, NeedsUpgrade
from consensus.machines.codec.hashing import hash_steps
from consensus.machines.codec.levels import Level, level_of
from consensus.machines.codec.reader import read_steps
from consensus.machines.codec.registry import register_type
from consensus.machines.codec.sampling import check_sample
from consensus.machines.codec.snapshot import JsonSnapshot, snapshot_error
from consensus.machines.codec.table import Table
from consensus.machines.codec.values import SCALARS, ValueCodec, dumps_json, dumps_scalar

__all__ = [
    "SCALARS",
    "ClassTable",
    "InvalidValue",
    "JsonSnapshot",
    "Level",
    "NeedsUpgrade",
    "Table",
    "ValueCodec",
    "check_sample",
    "dumps_json",
    "dumps_scalar",
    "hash_steps",
    "level_of",
    "read_steps",
    "register_type",
    "snapshot_error",
]
