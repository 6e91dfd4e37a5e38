"""Releases of a small program, and a member that restarts with them."""

import importlib.util
import itertools
import sys
import textwrap

import pytest

from consensus import Replica
from consensus.errors import IncompatibleProgram
from consensus.launcher.ports import free_addresses

SHOP = """
import enum
from dataclasses import dataclass
from typing import NamedTuple
from consensus import MethodMachine, Table, command, context, query

class Color(enum.Enum):
    RED = 1
    GREEN = 2

class Key(NamedTuple):
    number: int
    customer: str

@dataclass
class Person:
    mail: str = ""

class Shop(MethodMachine):
    def __init__(self):
        self.visits = 0
        self.items = []
        self.rows = Table()

    @command
    def keep(self, value):
        self.visits += 1
        self.items.append(value)

    @command
    def put(self, key, row):
        self.rows[key] = row

    @command
    def emit(self, event):
        context.emit(event)

    @command
    def echo(self, value):
        return value

    @command
    def order(self, user, key=None):
        context.schedule(self.remind, user, after=1e6, key=key)

    @command
    def remind(self, user: str):
        pass

    @query
    def read(self):
        return self.visits, self.items, [self.rows[key] for key in self.rows]
"""
RENAMED_FIELD = ("mail: str", "email: str")
NEW_ARGUMENT = ("user: str)", "user: str, language: str)")
UNLABELLED = ("(MethodMachine)", '(MethodMachine, label="")')
_numbers = itertools.count()


def declare(text):
    return "class Shop(MethodMachine):", f"class Shop(MethodMachine):\n    {text}"


@pytest.fixture
def release(tmp_path, monkeypatch):
    """Return a function that imports the shop with replacements of its text."""
    monkeypatch.syspath_prepend(tmp_path)

    def load(*replacements):
        source, name = textwrap.dedent(SHOP), f"shop_release_{next(_numbers)}"
        for old, new in replacements:
            assert old in source
            source = source.replace(old, new)
        (path := tmp_path / f"{name}.py").write_text(source)
        spec = importlib.util.spec_from_file_location(name, path)
        monkeypatch.setitem(sys.modules, name, module := importlib.util.module_from_spec(spec))
        spec.loader.exec_module(module)
        return module

    return load


@pytest.fixture
def member(tmp_path):
    """Return a function that restarts the only member with a program, and returns a proxy."""
    address = free_addresses(1)[0]

    def start(module, directory=tmp_path / "data", **options):
        start.stop()
        start.replica = replica = Replica("a", {"a": address}, directory, **options)
        shop = replica.replicate(module.Shop())
        replica.start()
        replica.wait_ready()
        return shop

    start.replica, start.directory = None, tmp_path / "data"
    start.stop = lambda: start.replica and start.replica.stop()
    yield start
    start.stop()


def files_in(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def assert_refused(member, module, *texts, **options):
    member.stop()
    before = files_in(member.directory)
    with pytest.raises(IncompatibleProgram) as refusal:
        member(module, **options)
    for text in texts:
        assert text in str(refusal.value)
    assert files_in(member.directory) == before
