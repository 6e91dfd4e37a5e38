"""The programs: where the data is and how commands reach it, its type, and the installation.

A program has a part in two modules, ``machines`` and ``helpers``. In its text, ``$`` stands for its
number, so that many programs fit into one compiled module. Its variable is ``data$``.
"""

import itertools
import re
import textwrap
from typing import NamedTuple

COMPILED = ("cython", "mixed")
"""In "mixed", the machines are bytecode and the helpers are compiled, as the guide recommends."""
INSTALLATIONS = ("checkout", "site-packages", "pyc", *COMPILED)

EXEMPT = "  # raftyard: allow"
"""The programs must start, so that the comparison of their modules is what finds each change."""

HEADER = """
import array, dataclasses, decimal, enum, functools, io, itertools, logging, os, queue, re
import threading
import helpers
from consensus import MethodMachine, command, query

class Box:
    def __init__(self):
        self.items = []
"""
NOTE = """
@dataclasses.dataclass
class Note:
    number: int
"""
MACHINE = """
{module}

class Machine$(MethodMachine, label=os.environ["SHOP_LABEL"], auto_switch=True):
{body}

    def __init__(self):
{init}

    @command
    def add(self, n: int):
{add}

    @query
    def read(self):
        return repr({read})
"""


class Kind(NamedTuple):
    """How to create a value, change it, and read it."""

    new: str
    change: str
    read: str = "{}"
    is_supported: bool = False


KINDS = {
    "number": Kind("0", "{} += n", is_supported=True),
    "decimal": Kind("decimal.Decimal(0)", "{} += n", is_supported=True),
    "list": Kind("[]", "{}.append(n)", is_supported=True),
    "nested": Kind("dict(a=[])", "{}['a'].append(n)", is_supported=True),
    "records": Kind("[]", "{}.append(helpers.Note(n))", is_supported=True),
    "object": Kind("Box()", "{}.items.append(n)", "{}.items", is_supported=True),
    "object in dict": Kind("dict(a=Box())", "{}['a'].items.append(n)", "{}['a'].items"),
    "helper's object": Kind("helpers.Box()", "{}.items.append(n)", "{}.items"),
    "array": Kind("array.array('i')", "{}.append(n)"),
    "iterator": Kind("itertools.count()", "next({})"),
    "queue": Kind("queue.Queue()", "{}.put(n)", "{}.qsize()"),
    "buffer in list": Kind("[io.StringIO()]", "{}[0].write('x')", "{}[0].getvalue()"),
}


class Text(NamedTuple):
    """The parts of a program. ``NEW``, ``CHANGE<target>`` and ``READ<target>`` are of its kind."""

    add: str
    read: str
    body: str = ""
    init: str = "pass"
    module: str = ""
    helpers: str = ""


def direct(target, **parts):
    return Text(f"CHANGE<{target}>", f"READ<{target}>", **parts)


IN_CLASS = "data$ = NEW"
RESET = "\n@command\ndef reset(self):\n    self.data$ = NEW"
CART = """
class Cart$:
    data$ = NEW

    def put$(self, n):
        CHANGE<type(self).data$>
"""
FUNCTION = """
data$ = NEW

def put$(n):
    global data$
    CHANGE<data$>
"""
CLOSURE = """
def create$():
    data$ = NEW

    def put(n):
        nonlocal data$
        CHANGE<data$>

    return put, lambda: READ<data$>

put$, get$ = create$()
"""
OF_CART, OF_HELPERS = "READ<Cart$.data$>", "READ<helpers.Cart$.data$>"
PUT = "self.cart.put$(n)"

ROUTES = {
    "instance: self": direct("self.data$", init="self.data$ = NEW"),
    "class: self": direct("self.data$", body=IN_CLASS),
    "class: self, with a reset": direct("self.data$", body=IN_CLASS + RESET),
    "class: name": direct("Machine$.data$", body=IN_CLASS),
    "class: name, with a reset": direct("Machine$.data$", body=IN_CLASS + RESET),
    "class: variable": Text(
        "kind = type(self)\nCHANGE<kind.data$>", "READ<Machine$.data$>", IN_CLASS
    ),
    "class: computed name": Text(
        "value = getattr(self, 'data' + str($))\nCHANGE<value>", "READ<self.data$>", IN_CLASS
    ),
    "class: constant name": Text(
        "value = getattr(self, 'data' + '$')\nCHANGE<value>", "READ<self.data$>", IN_CLASS
    ),
    "class: helper function": Text(
        "helpers.put$(self, n)",
        "READ<self.data$>",
        IN_CLASS,
        helpers="def put$(machine, n):\n    CHANGE<machine.data$>",
    ),
    "class: own dump_state": direct(
        "Machine$.data$",
        body=IN_CLASS + "\ndef dump_state(self): return 1\ndef load_state(self, state): pass",
    ),
    "helper class: name": direct("Cart$.data$", module=CART),
    "helper class: attribute": Text(PUT, OF_CART, init="self.cart = Cart$()", module=CART),
    "helper class: factory": Text(
        PUT, OF_CART, init="self.cart = new$()", module=CART + "\ndef new$(): return Cart$()"
    ),
    "helper class: base class": Text(
        PUT, OF_CART, init="self.cart = Sub$()", module=CART + "\nclass Sub$(Cart$): pass"
    ),
    "helper class: registry": Text(
        "CARTS$['a']().put$(n)", OF_CART, module=CART + "\nCARTS$ = dict(a=Cart$)"
    ),
    "helper class: inner class": Text("self.Cart$().put$(n)", "READ<self.Cart$.data$>", CART),
    "helper class: other module": Text("helpers.Cart$().put$(n)", OF_HELPERS, helpers=CART),
    "module: function": Text("put$(n)", "READ<data$>", module=FUNCTION),
    "module: other module": direct("helpers.data$", helpers="data$ = NEW"),
    "module: other function": Text("helpers.put$(n)", "READ<helpers.data$>", helpers=FUNCTION),
    "module: local import": Text(
        "from helpers import put$\nput$(n)", "READ<helpers.data$>", helpers=FUNCTION
    ),
    "module: constant name": Text(
        "value = getattr(helpers, 'data$')\nCHANGE<value>",
        "READ<helpers.data$>",
        helpers="data$ = NEW",
    ),
    "module: among many": Text(
        "value = getattr(helpers, 'data' + str($))\nCHANGE<value>",
        "READ<helpers.data$>",
        helpers="data$ = NEW\nglobals().update((f'a{i}', [0] * 40) for i in range(1000))",
    ),
    "module: closure": Text("put$(n)", "get$()", module=CLOSURE),
    "module: default value": Text(
        "put$(n)",
        "READ<put$.__defaults__[0]>",
        module="def put$(n, data$=NEW):\n    CHANGE<data$>",
    ),
    "module: function attribute": Text(
        "put$(n)",
        "READ<put$.data$>",
        module="def put$(n):\n    CHANGE<put$.data$>\nput$.data$ = NEW",
    ),
}


def harmless(amount, **parts):
    return Text(f"self.total += {amount}", "self.total", init="self.total = 0", **parts)


HARMLESS = {
    "constants": harmless(
        "self.locked$(n) * RATES$['a'] + len(self.NAMES) + bool(self.WORD.match('a'))",
        module="""
            import datetime, pathlib, types, zoneinfo, prometheus_client
            RATES$ = types.MappingProxyType({'a': 2})
            LOG$ = logging.getLogger('shop')
            SOLD$ = prometheus_client.Counter('sold', 'Items', registry=None)
        """,
        body="""
            NAMES, WORD, lock = ['a', 'b'], re.compile('a'), threading.Lock()
            OTHERS = (decimal.Decimal(1), datetime.UTC, pathlib.Path('a'), range(3), object(), b'')

            def locked$(self, n):
                with self.lock:
                    LOG$.debug('sold')
                    SOLD$.inc()
                    return n + len(self.OTHERS)
        """,
    ),
    "enum": harmless(
        "(Access$.READ | Access$(n)).value",
        module="class Access$(enum.IntFlag):\n    READ = 4\n    WRITE = 8",
    ),
    "pydantic": harmless(
        "Line$(count=n).count + NUMBERS$.validate_python(n)",
        module="""
            import pydantic
            NUMBERS$ = pydantic.TypeAdapter(int)

            class Line$(pydantic.BaseModel):
                count: int = pydantic.Field(gt=0)
                tags: list[str] = []
        """,
    ),
    "django": harmless(
        "Item$(count=n).count + len(Size$.SMALL.label) + len(settings.TIME_ZONE)",
        module="""
            import django
            from django.conf import settings
            from django.db import models
            if not settings.configured:
                settings.configure(LOGGING_CONFIG=None)
                django.setup()

            class Size$(models.TextChoices):
                SMALL = 's'

            class Item$(models.Model):
                count = models.IntegerField()

                class Meta:
                    app_label = 'shop'
        """,
    ),
    "functools": harmless(
        "square$(n) + self.PRICES.base",
        module="""
            @functools.lru_cache
            def square$(n):
                return n * n

            class Prices$:
                @functools.cached_property
                def base(self):
                    return 5
        """,
        body="PRICES = Prices$()",
    ),
    "memo": harmless(
        "self.memo.square$(n)",
        module="""
            class Memo$:
                def __init__(self):
                    self.known = {}

                def square$(self, n):
                    return self.known.setdefault(n, n * n)
        """,
        body="memo = Memo$()\n\ndef reset(self):\n    self.memo = Memo$()",
    ),
    "registry": harmless(
        "n",
        module="""
            class Sessions$:
                open = []

            def serve$():
                Sessions$.open.append(1)
                Machine$.listeners.add(Box())
                Machine$.requests += 1
        """,
        body="requests = 0\nlisteners = __import__('weakref').WeakSet()",
    ),
}
"""They lose nothing that matters. ``serve$`` is the web layer, which runs between the calls."""


class Program(NamedTuple):
    number: int
    installation: str
    route: str
    kind: str = ""
    """Empty for a harmless program."""

    def __str__(self):
        return f"{self.number} ({', '.join(filter(None, self[1:]))})"

    @property
    def variable(self):
        """What a report must name. Cython keeps only the name of a closure's function."""
        is_nameless = (self.installation, self.route) == ("cython", "module: closure")
        return f"{'create' if is_nameless else 'data'}{self.number}"

    @property
    def machine(self):
        return f"Machine{self.number}"

    @property
    def must_be_stored(self):
        return self.route == "instance: self" and KINDS[self.kind].is_supported

    @property
    def may_warn(self):
        """Whether a harmless program changes something that its commands may use."""
        return self.route == "memo" or (self.route == "registry" and self.installation in COMPILED)

    def texts(self):
        """Return its parts of the modules ``machines`` and ``helpers``."""
        text = ROUTES[self.route] if self.kind else HARMLESS[self.route]
        parts = {name: textwrap.dedent(part) for name, part in text._asdict().items()}
        for name, depth in ("body", 4), ("init", 8), ("add", 8):
            parts[name] = textwrap.indent(parts[name], " " * depth)
        return self._filled(MACHINE.format(**parts)), self._filled(f"\n{parts['helpers']}\n")

    def _filled(self, text):
        if kind := KINDS.get(self.kind):
            text = re.sub(r"\bNEW\b", kind.new, text)
            text = re.sub(
                "CHANGE<(.*?)>", lambda found: kind.change.format(found[1]) + EXEMPT, text
            )
            text = re.sub("READ<(.*?)>", lambda found: kind.read.format(found[1]), text)
        return text.replace("$", str(self.number))


def all_programs():
    cells = [
        *itertools.product(INSTALLATIONS, HARMLESS, [""]),
        *itertools.product(INSTALLATIONS, ROUTES, KINDS),
    ]
    return [Program(number, *cell) for number, cell in enumerate(cells, 1000)]
