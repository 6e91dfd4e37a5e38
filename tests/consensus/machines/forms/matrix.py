"""The ways to write an annotation, the places that can have one, and a program for each pair.

Each program has three modules: ``models`` defines the classes, ``records`` has a record with a
field, and ``machine`` has the machine. A form is written into the module that has the annotation.
So the machine often knows the class ``Item`` only through that annotation.
"""

from pathlib import Path
from typing import NamedTuple

MODELS = """
import dataclasses, enum, typing

@dataclasses.dataclass(frozen=True)
class Item:
    count: int

class Color(enum.Enum):
    RED = 1

def item():
    return Item(1)
"""
FUTURE = "from __future__ import annotations\n"
LATER = "@dataclasses.dataclass\nclass Later:\n    count: int\n"
HIDDEN = "if typing.TYPE_CHECKING:\n    from fractions import Fraction\n"
ITEM = "Item(count=1)"


class Form(NamedTuple):
    hint: str
    imports: str = ""
    """The names that the annotating module imports from ``models``, besides ``item``."""
    models: str = ""
    first: str = ""
    before: str = ""
    after: str = ""
    in_machine: str = ""
    """An import that the machine needs, because the annotation does not name the class."""
    value: str = "item()"
    shown: str = ITEM


def later(hint, **options):
    return Form(hint, after=LATER, value="[Later(1)]", shown="[Later(count=1)]", **options)


def named(definition, hint="Named", imports="Named", **options):
    """Return the form of a name that ``models`` defines."""
    return Form(hint, imports, definition, **options)


def lazy(before="lazy from MODELS import Item", hint="Item", **options):
    return Form(hint, before=before, **options)


BOX = {"value": "Named(item())", "shown": f"Named(content={ITEM})"}
FORMS = {
    "deferred": later("list[Later]"),
    "quoted": later("'list[Later]'"),
    "quoted_part": later("list['Later']"),
    "future": later("list[Later]", first=FUTURE),
    "type_checking": Form("Item | Fraction", "Item", first=FUTURE, before=HIDDEN),
    "type_checking_deferred": Form("Item | Fraction", "Item", before=HIDDEN),
    "type_checking_alias": named(f"{HIDDEN}type Named = Item | Fraction"),
    "lazy": lazy(),
    "lazy_unannotated": lazy("", "object", in_machine="lazy from MODELS import Item"),
    "lazy_future": lazy(first=FUTURE),
    "lazy_module": lazy("lazy import MODELS", "MODELS.Item", first=FUTURE),
    "lazy_missing": lazy(
        "lazy from MODELS import Item\nlazy from absent_package import Absent", "Item | Absent"
    ),
    "alias": named("Named = Item | None"),
    "type": named("type Named = Item | None"),
    "type_recursive": named("type Named = list[Named] | Item"),
    "type_generic": named(
        "type Named[T] = tuple[T, Item]",
        "Named[int]",
        value="(1, item())",
        shown=f"(1, {ITEM})",
    ),
    "generic": named(
        "T = typing.TypeVar('T', bound=Item)\n"
        "@dataclasses.dataclass\nclass Named(typing.Generic[T]):\n    content: T",
        **BOX,
    ),
    "generic_statement": named(
        "@dataclasses.dataclass\nclass Named[T: Item]:\n    content: T", **BOX
    ),
    "new_type": named("Named = typing.NewType('Named', Item)"),
    "typed_dict": named(
        "class Named(typing.TypedDict):\n    item: typing.Required[Item]",
        value="{'item': item()}",
        shown=f"{{'item': {ITEM}}}",
    ),
    "literal": named(
        "Named = typing.Literal[Color.RED]\ndef red(): return Color.RED",
        imports="Named, red",
        value="red()",
        shown="<Color.RED: 1>",
    ),
    "annotated": named("Named = typing.Annotated[Item, 'a note']"),
    "self": named(
        "@dataclasses.dataclass\nclass Named:\n    content: Item | typing.Self",
        "Named | typing.Self",
        **BOX,
    ),
    "protocol": named(
        "class Named(typing.Protocol):\n    count: int", in_machine="from MODELS import Item"
    ),
}

# ``put`` is called in the first process, and ``kept`` is read in the second one.
PLACES = {
    "argument": """
    @command
    def put(self, value: HINT):
        self.keep(value)
""",
    "result": """
    @command
    def put(self) -> HINT:
        return self.keep(make())
""",
    "attribute": """
    value: HINT

    @command
    def put(self):
        self.keep(make())
""",
    "field": """
    @command
    def put(self):
        self.keep(Record(make()))

    @query
    def kept(self):
        return self.value.field
""",
    "row": """
    def __init__(self):
        self.rows: Table[int, HINT] = Table()

    @command
    def put(self):
        self.rows[0] = first_process(make())

    @query
    def kept(self):
        return self.rows[0]
""",
    "event": """
    def event(self) -> HINT:
        return first_process(make())

    @command
    def put(self):
        context.emit(self.event())
""",
    "timer": """
    @command
    def put(self):
        context.schedule(self.fire, first_process(make()), after=60)

    @command
    def fire(self, value: HINT):
        self.value = value
""",
}
MACHINE = """
import sys
from consensus import MethodMachine, Table, command, context, query

def first_process(value):
    assert sys.argv[1] == "call", "the log was applied again, in place of a snapshot"
    return value

class Base(MethodMachine):
    def __init__(self):
        self.value = None

    def keep(self, value):
        self.value = first_process(value)
        return value

    @query
    def kept(self):
        return self.value

class Machine(Base):
"""
RECORD = "@dataclasses.dataclass\nclass Record:\n    field: HINT\n"


def cases():
    """Return the form and the place of each program, by its name."""
    return {f"{name}_in_{place}": (form, place) for name, form in FORMS.items() for place in PLACES}


def write_programs(directory: Path):
    for name, (form, place) in cases().items():
        models = f"{name}_models"
        sources = {models: MODELS + form.models, name: form.in_machine + MACHINE + PLACES[place]}
        if place == "field":
            sources[f"{name}_records"] = in_form(form, RECORD)
            sources[name] = f"from {name}_records import Record, make\n{sources[name]}"
        else:
            sources[name] = in_form(form, sources[name])
        for module, source in sources.items():
            (directory / f"{module}.py").write_text(source.replace("MODELS", models))


def in_form(form, source):
    parts = [
        f"{form.first}import dataclasses, typing",
        f"from MODELS import {', '.join(filter(None, ['item', form.imports]))}",
        form.before,
        source.replace("HINT", form.hint),
        form.after,
        f"def make():\n    return {form.value}\n",
    ]
    return "\n".join(parts)
