"""A program that stores values in one chosen place, and the refactorings of its source.

``make(number)`` creates a value, and ``view(item)`` returns its meaning as plain data. A
refactoring changes both functions together with the classes, as a developer would. So in every
release the meaning of a stored value must be ``meaning(number)``.
"""

import itertools
import linecache
import re
import sys
import types
from typing import NamedTuple

SOURCE = """
import enum
from dataclasses import asdict, dataclass, field
from typing import NamedTuple

from consensus import MethodMachine, Table, command, context, query

REMARK = "r"


class Color(enum.Enum):
    RED = 1
    GREEN = 2


@dataclass
class Item:
    mail: str = ""
    count: int = 0
    color: Color = Color.RED
    remark: str = ""
    # item


def make(number):
    return Item(mail=f"m{9 - number}", count=number, color=Color.GREEN, remark=REMARK)


def view(item):
    return [item.mail, int(item.count), item.color.name]


class Shop(MethodMachine):
    # shop

    def __init__(self):
        self.items = []
        self.rows = Table()
        self.delivered = []

    @command
    def store(self, place: str, number: int):
        if place == "attribute":
            self.items.append(make(number))
        elif place == "row":
            self.rows[number] = make(number)
        elif place == "table key":
            self.rows[make(number)] = number
        elif place == "timer call":
            context.schedule(self.deliver, item=make(number), text="t", spare=1, after=3600)
        elif place == "timer key":
            context.schedule(self.ring, number, after=3600, key=make(number))
        elif place == "event":
            context.emit(make(number))
        elif place == "consumer":
            context.emit(number)
        elif place == "keyed result":
            self.delivered.append(view(make(number)))
            return make(number)

    @command
    def deliver(self, item: Item, text: str, spare: int):
        self.delivered.append(view(item) if text in ("t", 5) else text)

    @command
    def ring(self, number: int):
        self.delivered.append(number)

    @command
    def replace_timer(self, number: int):
        context.schedule(self.record, number, after=60, key=make(number))

    @command
    def record(self, number: int):
        self.delivered.append(view(make(number)))

    @query
    def stored(self, place: str, numbers: list):
        if place == "attribute":
            return [view(each) for each in self.items]
        if place == "row":
            return [view(each) for each in self.rows.values()]
        if place == "table key":
            found = [self.rows.get(make(each)) for each in numbers]
            return [view(key) for key in self.rows] if found == numbers else found
        return self.delivered


class Other(MethodMachine):
    @command
    def nothing(self):
        pass


def send(shop, number):
    shop.deliver(item=make(number), text="t", spare=1)


SHOP = Shop
MACHINES = (Shop,)
"""

KEY_PLACES = ("table key", "timer key")
"""Their records are named tuples, because other records cannot be keys."""
VALUE_PLACES = ("attribute", "row", "timer call", "event", "keyed result", "log", *KEY_PLACES)
CALL_PLACES = ("timer call", "log")
PLACES = (*VALUE_PLACES, "consumer")
RECORD_PLACES = tuple(each for each in VALUE_PLACES if each not in KEY_PLACES)
STATE_PLACES = ("attribute", "row")

RECORDS = {
    "dataclass": {},
    "attrs": {
        "import enum": "import enum, attrs",
        "@dataclass": "@attrs.define",
        "field(default_factory=": "attrs.Factory(",
        "asdict(": "attrs.asdict(",
    },
    "pydantic": {
        "import enum": "import enum, pydantic",
        "@dataclass\nclass Special(Item):": "class Special(Item):",
        "@dataclass\nclass Item:": "class Item(pydantic.BaseModel):",
        "@dataclass\nclass Article:": "class Article(pydantic.BaseModel):",
        "field(default_factory=": "pydantic.Field(default_factory=",
        "asdict(": "Item.model_dump(",
    },
    "msgspec": {
        "import enum": "import enum, msgspec",
        "@dataclass\nclass Special(Item):": "class Special(Item):",
        "@dataclass\nclass Item:": "class Item(msgspec.Struct):",
        "@dataclass\nclass Article:": "class Article(msgspec.Struct):",
        "field(default_factory=": "msgspec.field(default_factory=",
        "asdict(": "msgspec.structs.asdict(",
    },
}
"""The edits that turn the dataclasses of a release into another kind of records."""
ALL_RECORDS = tuple(RECORDS)
NO_MODELS = ("dataclass", "attrs", "msgspec")


def meaning(number):
    return [f"m{9 - number}", number, "GREEN"]


class Refactoring(NamedTuple):
    """A change of ``SOURCE``: each text in ``edits`` is replaced wherever it occurs.

    In the places ``allowed``, the manual allows the change, so no member may refuse it.
    ``preparation`` is what the manual asks of the former release for a rolling upgrade. If a change
    ``adds_machine``, its rollback removes a machine, which needs ``skip_calls``.

    The matrix tries the change with each of the ``records``. For those in ``rolling``, the manual
    calls it safe for a rolling restart. Both releases have the ``common`` edits.
    """

    name: str
    places: tuple
    edits: dict
    allowed: tuple = ()
    preparation: str = ""
    adds_machine: bool = False
    records: tuple = ("dataclass",)
    rolling: tuple = ()
    common: tuple = ()


def _readable(name, places, edits, allowed=None, **options):
    """Return a change with which members start."""
    return Refactoring(name, places, edits, places if allowed is None else allowed, **options)


def _safe(name, places, edits, allowed=None, rolling=ALL_RECORDS, **options):
    """Return a change that the manual calls safe for a rolling restart."""
    return _readable(name, places, edits, allowed, rolling=rolling, **options)


_ADD_FIELD = {"# item": "size: int = 3"}
_RENAME_FIELD = {"mail": "email"}
_REMOVE_FIELD = {'    remark: str = ""\n': "", ", remark=REMARK": ""}
_RENAME_CLASS = {"Item": "Article"}
_RENAME_ARGUMENT = {"text": "message"}
_REMOVE_ARGUMENT = {", spare=1": "", ", spare: int": ""}
_DELIVER = "@command\n    def deliver("
_SEND = 'shop.deliver(item=make(number), text="t", spare=1)'
_RENAME_COMMAND = {"deliver(": "hand_over(", "self.deliver,": "self.hand_over,"}
_RENAME_MACHINE = {"Shop": "Store"}

REFACTORINGS = (
    _safe("change nothing", PLACES, {}),
    Refactoring("rename a field", VALUE_PLACES, _RENAME_FIELD, records=ALL_RECORDS),
    _safe(
        "rename a field, declared",
        VALUE_PLACES,
        {**_RENAME_FIELD, "# item": '__renamed_fields__ = {"mail": "email"}'},
        records=ALL_RECORDS,
    ),
    _readable("remove a field", VALUE_PLACES, _REMOVE_FIELD, RECORD_PLACES, records=ALL_RECORDS),
    _safe("add a field", VALUE_PLACES, _ADD_FIELD, RECORD_PLACES, NO_MODELS, records=ALL_RECORDS),
    _readable(
        "add a field with a factory",
        RECORD_PLACES,
        {"# item": "tags: list = field(default_factory=lambda: ['new'])"},
        records=ALL_RECORDS,
    ),
    _readable(
        "add a field to records that commands copy",
        STATE_PLACES,
        _ADD_FIELD,
        records=ALL_RECORDS,
        common=(("return Item(", "return Item(**asdict(Item("), ("REMARK)", "REMARK)))")),
    ),
    _readable(
        "add a private attribute",
        RECORD_PLACES,
        {"# item": "_uses: int = 0"},
        records=("pydantic",),
    ),
    _readable(
        "remove a field that no command names",
        STATE_PLACES,
        {"size: int = 3": ""},
        records=ALL_RECORDS,
        common=tuple(_ADD_FIELD.items()),
    ),
    _readable(
        "change the default of a field",
        STATE_PLACES,
        {"size: int = 3": "size: int = 4"},
        records=ALL_RECORDS,
        common=tuple(_ADD_FIELD.items()),
    ),
    _readable("change a constant", STATE_PLACES, {'REMARK = "r"': 'REMARK = "s"'}),
    _readable(
        "add a __post_init__",
        STATE_PLACES,
        {"# item": "def __post_init__(self): self.remark = 's'"},
    ),
    Refactoring(
        "add a field without a default",
        VALUE_PLACES,
        {
            "    mail: str": "    size: int\n    mail: str",
            "Item(mail": "Item(size=0, mail",
            "int(item.count)": "int(item.count) + item.size",
        },
        records=ALL_RECORDS,
    ),
    _safe(
        "reorder fields",
        VALUE_PLACES,
        {'    mail: str = ""\n    count: int = 0\n': '    count: int = 0\n    mail: str = ""\n'},
        RECORD_PLACES,
        NO_MODELS,
        records=ALL_RECORDS,
    ),
    _readable(
        "change the type of a field",
        (*RECORD_PLACES, "table key"),  # the key of a timer has no float
        {"count: int = 0": "count: float = 0.0", "count=number": "count=float(number)"},
        (),
        records=ALL_RECORDS,
    ),
    Refactoring("rename a class", VALUE_PLACES, _RENAME_CLASS),
    _safe(
        "rename a class, declared",
        VALUE_PLACES,
        {**_RENAME_CLASS, "def make(": "Item = Article\n\n\ndef make("},
        preparation="Article = Item",
        records=ALL_RECORDS,
    ),
    _safe("add a class", VALUE_PLACES, {"def make(": "@dataclass\nclass New: ...\ndef make("}),
    _readable(
        "add a subclass",
        RECORD_PLACES,
        {
            "def make(": "@dataclass\nclass Special(Item):\n    level: int = 0\ndef make(",
            "return Item(": "return (Special if number > 9 else Item)(",
        },
        records=ALL_RECORDS,
    ),
    _readable("add slots", RECORD_PLACES, {"@dataclass": "@dataclass(slots=True)"}),
    Refactoring(
        "turn a dataclass into a named tuple",
        RECORD_PLACES,
        {"@dataclass\nclass Item:": "class Item(NamedTuple):"},
    ),
    Refactoring("rename an enumeration", VALUE_PLACES, {"Color": "Shade"}),
    _readable(
        "rename a member",
        VALUE_PLACES,
        {"GREEN": "LIME", "item.color.name": 'item.color.name.replace("LIME", "GREEN")'},
    ),
    _safe("add a member", VALUE_PLACES, {"GREEN = 2": "GREEN = 2\n    BLUE = 3"}),
    Refactoring("reorder members", VALUE_PLACES, {"RED = 1": "RED = 2", "GREEN = 2": "GREEN = 1"}),
    Refactoring("give a member another value", VALUE_PLACES, {"GREEN = 2": "GREEN = 7"}),
    Refactoring(
        "remove a member",
        tuple(each for each in VALUE_PLACES if each not in ("keyed result", "timer key")),
        {
            "    GREEN = 2\n": "",
            "Color.GREEN": "Color.RED",
            "item.color.name": '"GREEN"',
        },
    ),
    Refactoring("rename an attribute", ("attribute",), {"self.items": "self.goods"}),
    _safe(
        "rename an attribute, declared",
        ("attribute",),
        {"self.items": "self.goods", "# shop": '__renamed_fields__ = {"items": "goods"}'},
    ),
    _safe(
        "remove an attribute that no command names",
        STATE_PLACES,
        {"; self.spare = 0": ""},
        common=(("self.items = []", "self.items = []; self.spare = 0"),),
    ),
    Refactoring("rename a table", ("row", "table key"), {"self.rows": "self.table"}),
    _safe("add an attribute", PLACES, {"self.items = []": "self.items, self.new = [], 0"}),
    Refactoring("rename an argument", CALL_PLACES, _RENAME_ARGUMENT | {"conmessage": "context"}),
    _safe(
        "rename an argument, declared",
        CALL_PLACES,
        {
            **_RENAME_ARGUMENT,
            "conmessage": "context",
            _DELIVER: '@command(renamed_arguments={"text": "message"})\n    def deliver(',
        },
    ),
    Refactoring("remove an argument", CALL_PLACES, _REMOVE_ARGUMENT),
    _safe("add an argument", CALL_PLACES, {"spare: int": "spare: int, language: str = 'en'"}),
    Refactoring(
        "add an argument without a default",
        CALL_PLACES,
        {"spare: int": "spare: int, language: str", "spare=1": "spare=1, language='en'"},
    ),
    _safe(
        "change the default of an argument",
        STATE_PLACES,
        {"fee: int = 1": "fee: int = 2"},
        common=(
            (
                "str, number: int):",
                "str, number: int, fee: int = 1):\n        self.delivered.append(fee)",
            ),
        ),
    ),
    _safe("reorder arguments", CALL_PLACES, {"text: str, spare: int": "spare: int, text: str"}),
    Refactoring(
        "change the type of an argument",
        CALL_PLACES,
        {"text: str": "text: int", 'text="t"': "text=5"},
    ),
    Refactoring("rename a command", CALL_PLACES, _RENAME_COMMAND),
    _safe(
        "rename a command, declared",
        CALL_PLACES,
        {_DELIVER: '@command(renamed_from="deliver")\n    def deliver(', **_RENAME_COMMAND},
    ),
    Refactoring(
        "remove a command",
        CALL_PLACES,
        {_DELIVER: "def deliver(", _SEND: "shop.record(number)"},
    ),
    _safe("add a command", PLACES, {"# shop": "@command\n    def new(self): ..."}),
    Refactoring("rename a machine", PLACES, _RENAME_MACHINE),
    _safe(
        "rename a machine, declared",
        PLACES,
        {**_RENAME_MACHINE, "Store(MethodMachine": 'Store(MethodMachine, renamed_from="Shop"'},
    ),
    Refactoring("remove a machine", PLACES, {"(Shop,)": "(Other,)"}),
    _safe("add a second machine", PLACES, {"(Shop,)": "(Shop, Other)"})._replace(adds_machine=True),
    _safe("add a machine before the first", PLACES, {"(Shop,)": "(Other, Shop)"})._replace(
        adds_machine=True
    ),
    Refactoring(
        "rename a class and its field, only the class declared",
        VALUE_PLACES,
        {**_RENAME_FIELD, **_RENAME_CLASS, "def make(": "Item = Article\n\n\ndef make("},
    ),
    Refactoring(
        "drop one member and give another a new value",
        VALUE_PLACES,
        {
            "RED = 1": "BLUE = 5",
            "Color.RED": "Color.BLUE",
            "GREEN = 2": "GREEN = 7",
            "# shop": '__dropped__ = ["Color.RED"]',
        },
    ),
)

MISREAD = (
    "reorder members",
    "rename a field",
    "rename a class and its field, only the class declared",
)
"""The refactorings after which a former call can be decoded, but has another meaning."""

_numbers = itertools.count()


def source_of(place, refactoring=None):
    source = SOURCE
    if place in KEY_PLACES:
        source = source.replace("@dataclass\nclass Item:", "class Item(NamedTuple):")
    if refactoring:
        for before, after in (*refactoring.common, *refactoring.edits.items()):
            assert before in source, f"{refactoring.name}: the source lacks {before!r}"
            source = source.replace(before, after)
    return source


def sources_of(place, refactoring, records="dataclass"):
    """Return the source before and after a refactoring, with one kind of ``RECORDS``."""
    unchanged = refactoring._replace(edits={})
    sources = [source_of(place, unchanged), source_of(place, refactoring)]
    for before, after in RECORDS[records].items():
        sources = [source.replace(before, after) for source in sources]
    return sources


def with_label(source):
    return source.replace("(MethodMachine", '(MethodMachine, label="later"')


def load(source):
    """Return the source as a new module, whose code ``inspect`` can read.

    Unless it has a label, it gets the empty one, so that it is deployed without a switch.
    """
    if "label=" not in source:
        source = re.sub(r"\((Method|Sqlite)Machine", r'\g<0>, label=""', source)
    module = types.ModuleType(f"refactored_{next(_numbers)}")
    module.__file__ = f"/{module.__name__}.py"
    linecache.cache[module.__file__] = len(source), None, source.splitlines(True), module.__file__
    sys.modules[module.__name__] = module
    exec(compile(source, module.__file__, "exec"), vars(module))
    return module
