"""Generates programs whose classes have non-ASCII names, and hooks that alter their copies."""

import sys
import textwrap
import types
from string import Template

MODULE = "generated_program"
NAMES = {
    "Row": ["Device", "Gerät", "设备", "𠮷Row"],
    "Part": ["Part", "Pièce", "Деталь"],
    "Colour": ["Colour", "Färbung"],
    "Machine": ["Store", "Büro"],
    "place": ["place", "place", "straße", "位置"],
    "size": ["size", "size", "größe"],
    "extra": ["extra", "zubehör"],
    "added": ["added", "zone", "änderung"],
    "rows": ["rows", "einträge"],
    "store": ["store", "füge_hinzu"],
    "change": ["change", "変更"],
    "find": ["find", "trouvé"],
}
FIELDS = "$place: Any = None\n$size: Any = None\n$extra: Any = None\n$new_field"
INIT = "def __init__(self, **fields): vars(self).update(fields)"
DEEPCOPY = "def __deepcopy__(self, copies): return type(self)($place='deepcopy')"
COPY = "def __copy__(self): return type(self)($place='copy')"
SETATTR = """
def __setattr__(self, name, value):
    object.__setattr__(self, name, value + 1 if type(value) is int else value)
"""
IGNORED_HOOKS = [
    DEEPCOPY,
    COPY,
    "def __reduce__(self): return type(self), ()",
    "def __getstate__(self): return None",
    "def __setstate__(self, state): pass",
]
"""A snapshot stores a class with declared fields without calling these hooks."""
PICKLE_HOOKS = [
    "def __getstate__(self): return [sorted(vars(self).items())]\n"
    "def __setstate__(self, state): vars(self).update(state.pop())",
    "def __reduce__(self): return type(self), (), dict(vars(self))",
]
RECORDS = [
    ("@dataclass\nclass $name:", FIELDS, [*IGNORED_HOOKS, SETATTR]),
    ("@dataclass(slots=True)\nclass $name:", FIELDS, [*IGNORED_HOOKS, SETATTR]),
    ("@dataclass(frozen=True)\nclass $name:", FIELDS, IGNORED_HOOKS),
    ("@pickled_empty\n@dataclass\nclass $name:", FIELDS, [COPY]),
    ("@attrs.define\nclass $name:", FIELDS, IGNORED_HOOKS[:3]),
    ("class $name(pydantic.BaseModel):", FIELDS, IGNORED_HOOKS),
    ("class $name(msgspec.Struct):", FIELDS, IGNORED_HOOKS[:3]),
    ("class $name(NamedTuple):", FIELDS, IGNORED_HOOKS[:3]),
    ("class $name:", INIT, [DEEPCOPY, COPY, SETATTR, *PICKLE_HOOKS]),
]
"""The head and body of each kind of class, and its possible hooks."""

SOURCE = """
import copyreg, enum
from dataclasses import dataclass
from random import Random
from typing import Any, NamedTuple
import attrs, msgspec, pydantic
from consensus.machines.running import RUNNING
from consensus import context, MethodMachine, Table, command, migration, query, register_type
from tests.fast_paths import operations

def pickled_empty(kind):
    copyreg.pickle(kind, lambda _: (kind, ()))
    return kind

class $Colour(enum.Enum):
    RED = "rot"
    GREEN = "grün"
    $enum_hook

class Verspätung(Exception):
    def __init__(self, detail):
        super().__init__("late", detail)

class Ausverkauft(Exception):
    def __init__(self, item):
        super().__init__(f"{item} is sold out")

class Zähler(list):
    appended = 0
    def append(self, item):
        self.appended += 1
        super().append(item)

class Hülle:
    def __init__(self, content): self.content = content
    def __reduce__(self): return Hülle, (None,)

register_type(Hülle, lambda value: [value.content], lambda content: Hülle(*content))

$records

VOCABULARY = operations.Vocabulary(
    $Row, $Part, $Colour, [Verspätung, Hülle], Ausverkauft, Zähler, "$place", "$size", "$extra"
)

class $Machine(MethodMachine, version=$version, label="$version"):
    limits = {"low": [1], "high": [2]}

    def __init__(self):
        self.$rows = Table(indexes=$indexes)
        self.kept, self.parts, self.limit = {}, [], None

    @command
    def $store(self, pairs):
        counts = []
        for key, row in pairs:
            self.$rows[key] = row
            counts.append(len(self.$rows.where($place=row.$place)))
        return counts

    @command
    def $change(self, seed):
        return operations.change(self, self.$rows, VOCABULARY, Random(seed))

    @command(atomic=True)
    def fail(self, seed):
        operations.change(self, self.$rows, VOCABULARY, Random(seed))
        raise Ausverkauft("tea")

    @command
    def set_timer(self, value):
        context.schedule(self.set_timer, value, after=1)
        return RUNNING.get().events

    @query
    def $find(self, seed):
        return operations.look_up(self.$rows, VOCABULARY, Random(seed))

    if $version == 2:
        @migration(2)
        def convert(self):
            operations.migrate(self, self.$rows, VOCABULARY, Random($migration_seed))
"""


class Program:
    """Two versions of one program. The second has a migration, and perhaps a new field."""

    def __init__(self, rng):
        self.names = {key: rng.choice(names) for key, names in NAMES.items()}
        place, size, extra = (self.names[each] for each in ("place", "size", "extra"))
        indexes = [place, size, (place, size), f"{extra}.{place}"]
        self._new_field = rng.choice(["", "$added: Any = 'neu ü'", "$added: Any = (1, 2)"])
        self._source = Template(SOURCE).safe_substitute(
            records="\n".join(record_source(name, rng) for name in ("$Row", "$Part")),
            enum_hook=rng.choice(["", "", "def __reduce_ex__(self, _): return str, (self.value,)"]),
            indexes=rng.sample(indexes, rng.randrange(3)),
            migration_seed=rng.randrange(10**6),
        )

    def load(self, version):
        source = self._source.replace("$new_field", self._new_field if version == 2 else "")
        module = sys.modules[MODULE] = types.ModuleType(MODULE)
        exec(Template(source).substitute(self.names, version=version), vars(module))
        return module


def record_source(name, rng):
    head, body, hooks = rng.choice([RECORDS[0], RECORDS[-1], *RECORDS])
    hook = rng.choice(hooks) if rng.random() < 0.7 else ""
    return head.replace("$name", name) + textwrap.indent(f"\n{body}\n{hook}\n", "    ")
