"""Prints what a machine with aliases and descriptors does in a group whose active release is given.

It runs with each release from 0.6 on.
"""

import dataclasses
import functools
import sys
import types

import pydantic

from consensus import MethodMachine, Table, command
from consensus.codec import ValueCodec
from consensus.types import Entry

MODELS = """
import dataclasses, enum, typing

@dataclasses.dataclass
class Cash:
    cents: int

class Level(enum.IntEnum):
    LOW = 1

@dataclasses.dataclass
class Customer:  # the machine has another class of this name
    pass

class Matcher:
    __module__ = "__main__"

Matchers = list[Matcher]
Payment = typing.NewType("Payment", Cash)
Others = Level | Customer
"""
models = sys.modules["shop_models"] = types.ModuleType("shop_models")
exec(MODELS, vars(models))
Payment, Others, Matchers = models.Payment, models.Others, models.Matchers


class Customer(pydantic.BaseModel):
    fax: str = pydantic.Field("", deprecated="use email")
    email: str = ""


class Tags(pydantic.RootModel[list[str]]):
    _uses: int = 0


@dataclasses.dataclass
class Rule:
    @functools.cached_property
    def matcher(self):
        return models.Matcher()


class Shop(MethodMachine):
    def __init__(self):
        self.rows = Table()
        self.customers = [Customer()]
        self.rule = Rule()

    @command
    def pay(self) -> None:
        self.rows["cash"] = Payment(models.Cash(1))

    @command
    def tag(self) -> None:
        self.rows["tags"] = Tags([])

    @command
    def dump(self, customer: Customer) -> str:
        return customer.model_dump_json()

    @command
    def count(self, number: int, payment: "Absent" = None) -> object:  # noqa: F821
        return number

    @command
    def match(self) -> None:
        self.rows["matcher"] = self.rule.matcher


shop = Shop()
shop._raftyard_adapter.time.release = (0, int(sys.argv[1]))
calls = [
    Shop.encode("pay"),
    Shop.encode("tag"),
    Shop.encode("dump", customer=Customer()),
    Shop.encode("count", number=7).replace(b"7", b'"not checked"'),  # as an old caller could
    Shop.encode("match"),
]
for index, call in enumerate(calls, 1):
    print(shop.apply(Entry(index, 1, 0, call)))
print(b"".join(shop.snapshot().chunks()), shop.state_hash().hex())
lenient = ValueCodec(Shop._raftyard_methods.codec.classes, exact=False, keeps_supported=True)
print(lenient.dumps([models.Level.LOW]))
