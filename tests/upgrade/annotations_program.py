"""Prints what a machine with aliases and descriptors does in a group whose active release is given.

It runs with each release from 0.6 on.
"""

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

Payment = typing.NewType("Payment", Cash)
Others = Level | Customer
"""
models = sys.modules["shop_models"] = types.ModuleType("shop_models")
exec(MODELS, vars(models))
Payment, Others = models.Payment, models.Others


class Customer(pydantic.BaseModel):
    fax: str = pydantic.Field("", deprecated="use email")
    email: str = ""


class Tags(pydantic.RootModel[list[str]]):
    _uses: int = 0


class Shop(MethodMachine):
    def __init__(self):
        self.rows = Table()
        self.customers = [Customer()]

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


shop = Shop()
shop._raftyard_adapter.time.release = (0, int(sys.argv[1]))
calls = [
    Shop.encode("pay"),
    Shop.encode("tag"),
    Shop.encode("dump", customer=Customer()),
    Shop.encode("count", number="not checked"),
]
for index, call in enumerate(calls, 1):
    print(shop.apply(Entry(index, 1, 0, call)))
print(b"".join(shop.snapshot().chunks()), shop.state_hash().hex())
lenient = ValueCodec(Shop._raftyard_methods.codec.classes, exact=False, keeps_supported=True)
print(lenient.dumps([models.Level.LOW]))
