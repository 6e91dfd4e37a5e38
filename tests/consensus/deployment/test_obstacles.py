"""Which changes of a program are obstacles to a rolling restart."""

import json

import pytest

from consensus.deployment.obstacles import Obstacles
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.services.descriptions.programs import describe_program
from tests.refactorings.programs import load

SETTINGS = "BASE = 10\nLIMIT = BASE * 2\nFEE = 3\nPAGE = 50"
SHOP = """
import enum, functools, time
from dataclasses import dataclass
from pydantic import BaseModel, Field, field_validator
from consensus import MethodMachine, command, query
import SETTINGS as settings
from SETTINGS import LIMIT as MOST

STARTED = time.time_ns()
amount = 5

class Size(enum.Enum):
    SMALL = 1

@dataclass
class Spec:
    key: str

@dataclass
class Line:
    count: int = 0
    price: int = 0
    def total(self): return self.count * self.price
    def show(self): return "line"

class Note(BaseModel):
    text: str = Field(max_length=9)
    @field_validator("text")
    def clean(cls, text): return text.strip()

class Report(BaseModel):
    pages: int = 0

@functools.cache
def rounded(amount, digits=2):
    return round(amount, digits)

class Shop(MethodMachine):
    RATE = 7

    @command
    def buy(self, specs: list[Spec], count: int | None = 1):
        print(STARTED)  # a comment
        self.total = rounded(Line(count, MOST).total() * self.RATE + settings.FEE)
        self.annotate()

    @command
    def annotate(self, text="none"):
        self.note = Note(text=text), Size(len(text))

    @query
    def report(self) -> Report:
        return Report(pages=settings.PAGE)
"""


def describe(old="", new=""):
    assert old in SETTINGS + SHOP
    settings = load(SETTINGS.replace(old, new))
    adapter = adapter_of(load(SHOP.replace(old, new).replace("SETTINGS", settings.__name__)).Shop())
    return adapter.table, describe_program(SingleRouter(adapter))["Shop"]


@pytest.fixture(scope="module")
def former():
    return json.loads(json.dumps(describe()[1]))


def obstacles(former, old, new):
    table, present = describe(old, new)
    return [change.text for change in Obstacles(table, former, present, ())]


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        ("+ settings", "- settings", "the code of the command Shop.buy"),
        ("BASE = 10", "BASE = 11", "a change in BASE"),
        ("FEE = 3", "FEE = 4", "a change in FEE"),
        ("RATE = 7", "RATE = 8", "a change in Shop.RATE"),
        ("digits=2", "digits=3", "a change in rounded"),
        ("count * self", "count + self", "a change in Line.total"),
        ("strip()", "lower()", "validators of Note"),
        ("max_length=9", "max_length=8", "a change in Note.text"),
        ('"none"', '""', "the default of 'text' in Shop.annotate"),
        ("price: int = 0", "price: int = 1", "Line.price has another default"),
        ("class Line:", "class Line:\n    first: int = 0", "pass them by position"),
        ("length=9)", "length=9)\n    seen: bool = False", "model_fields_set"),
        ("SMALL = 1", "SMALL = 1\n    LARGE = 2", "Size has other members"),
        ("Spec", "Request", "the class Spec is gone"),
        ("key: str", "key: str\n    owner: str", "Spec.owner has no constant default"),
        ("def buy", "def order", "the command Shop.buy is gone"),
        ("int | None", "int", "refuses some former types of 'count'"),
        ("self, specs", "self, user, specs", "refuses calls without 'user'"),
    ],
)
def test_a_change_that_may_alter_an_effect_is_named(former, old, new, text):
    (found,) = obstacles(former, old, new)
    assert text in found


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("a comment", "another comment"),
        ("amount = 5", "amount = 6"),
        ("PAGE = 50", "PAGE = 60"),
        ('"line"', '"a line"'),
        ("pages: int = 0", "pages: int = 1\n    title: str = ''"),
        ("None = 1", "None = 2, gift: bool = False"),
        ("price: int = 0", "price: int = 0\n    tax: int = 0"),
        ("RATE = 7", "RATE = 7\n    @command\n    def new(self): self.text = Line().show()"),
        ("(MethodMachine):\n    RATE = 7", "(MethodMachine, version=2):\n    RATE = 8"),
    ],
)
def test_other_changes_are_no_obstacles(former, old, new):
    assert obstacles(former, old, new) == []


def test_the_description_does_not_depend_on_the_values_of_a_process(former):
    assert describe()[1] == former
