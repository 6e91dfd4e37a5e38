"""Correct programs with common libraries: ``python -m tests.outside_state.libraries [NAME...]``.

Each must get exactly the expected warnings, and none after it has followed their advice. The
programs with numpy need that package, which is not among the development dependencies.
"""

import asyncio
import contextlib
import importlib
import re
import sys
import tempfile
from pathlib import Path

from consensus import Node
from consensus.engines.local import LocalEngine
from consensus.runtime.logs import WARNING_LISTENERS

SOURCE = """
import queue
from consensus import MethodMachine, command
{}

OUTBOX, SESSIONS = queue.Queue(), []

def serve():
    OUTBOX.put(SESSIONS.append(1))

class Shop(MethodMachine):
    __not_state__ = {silenced}

    def __init__(self):
        self.texts = []

    @command
    def add(self, n: int):
        self.texts.append(str({}))
"""
DJANGO = """
import django
from django.conf import settings
if not settings.configured:
    settings.configure(LOGGING_CONFIG=None)
    django.setup()
"""

PROGRAMS = {
    "jinja2 template": ("import jinja2; X = jinja2.Template('{{ n }}')", "X.render(n=n)"),
    "jinja2 environment": (
        "import jinja2; X = jinja2.Environment(loader=jinja2.DictLoader({'a': '{{ n }}'}))",
        "X.get_template('a').render(n=n)",
    ),
    "jsonschema": ("import jsonschema; X = jsonschema.Draft7Validator({})", "X.is_valid(n)"),
    "babel": (
        "from babel import Locale, numbers; X, Y = Locale('de'), numbers.parse_pattern('#.00')",
        "numbers.format_decimal(n, Y, X)",
    ),
    "numpy function": ("from numpy import float64, sqrt", "sqrt(float64(n))"),
    "numpy array": ("import numpy; X = numpy.arange(3)", "(X * n).sum()"),
    "django settings": (DJANGO, "getattr(settings, 'FEE', 1) * settings.TIME_ZONE"),
    "django validator": (
        DJANGO + "from django.core.validators import validate_email",
        "validate_email(f'{n}@example.org')",
    ),
    "django text": (DJANGO + "from django.utils.text import slugify", "slugify(n)"),
    "pydantic": ("import pydantic; X = pydantic.TypeAdapter(int)", "X.validate_python(n)"),
    "msgspec": ("import msgspec; X = msgspec.json.Encoder()", "X.encode(n)"),
    "attrs": ("import attrs\n@attrs.define\nclass Line: n: int", "attrs.asdict(Line(n))"),
    "dateutil": (
        "from dateutil import parser, relativedelta; X = relativedelta.relativedelta(months=1)",
        "parser.isoparse('2020-01-31') + X * n",
    ),
    "yaml": ("import yaml; X = yaml.safe_load('a: [1]')", "yaml.safe_dump([X, n])"),
    "markdown": ("import markdown; X = markdown.Markdown()", "X.reset().convert(f'*{n}*')"),
    "markupsafe": ("import markupsafe; X = markupsafe.Markup('<b>%s</b>')", "X % n"),
    "packaging": ("from packaging.specifiers import *; X = SpecifierSet('>1')", "str(n) in X"),
    "itsdangerous": ("import itsdangerous; X = itsdangerous.Signer('key')", "X.sign(str(n))"),
    "jwt": ("from jwt import encode", "encode({'n': n}, 'k' * 32)"),
    "sortedcontainers": ("from sortedcontainers import *; X = SortedList([1, 5])", "X.bisect(n)"),
    "structlog": ("import structlog; X = structlog.get_logger()", "bool(X.bind(n=n))"),
    "cache": ("import idna; X = {}", "X.setdefault(n, idna.encode(f'a{n}'))"),
}
"""The text of the module, and the expression in the command."""
WARNINGS = {"markdown", "cache"}
"""The commands of these programs change ``X``."""


@contextlib.contextmanager
def imported(source):
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "shop.py").write_text(source)
        sys.path.insert(0, directory)
        sys.modules.pop("shop", None)
        yield importlib.import_module("shop")


async def warnings_of(name, silenced=()):
    warnings = []
    with imported(SOURCE.format(*PROGRAMS[name], silenced=silenced)) as module:
        WARNING_LISTENERS[:] = [lambda logger, event, fields: warnings.append(event)]
        async with Node(shop := module.Shop(), LocalEngine()) as node:
            for number in range(4):
                module.serve()
                await node.propose(shop.encode("add", n=number))
            assert len(shop.texts) == 4 and not node.status().problems, name
    return [each for each in warnings if "shop" in each.lower()]


async def main(names):
    failures = []
    for name in names:
        warnings, said = await warnings_of(name), name in WARNINGS
        expected = ["shop.X has changed, and commands of Shop may use it"] if said else []
        if [each.partition(". ")[0] for each in warnings] != expected:
            failures.append(f"{name}: {warnings}")
        if warnings and await warnings_of(name, re.findall('add "(.*?)"', str(warnings))):
            failures.append(f"{name} cannot be silenced")
    print(*failures, f"{len(names)} programs, {len(failures)} failures", sep="\n")
    return bool(failures)


if __name__ == "__main__":
    sys.exit(asyncio.run(main(sys.argv[1:] or PROGRAMS)))
