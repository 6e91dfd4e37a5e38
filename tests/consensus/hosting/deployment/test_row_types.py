"""Which migrated rows contradict the declared row type of their table."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from ipaddress import IPv4Address
from typing import Annotated, Any, Literal, Protocol, TypedDict

import pydantic
import pytest

from consensus import MethodMachine, Table, check_release, command, migration
from consensus.codec.kinds.models import only_validates
from consensus.codec.table.field_types import RowType
from consensus.testing import ReplicaGroup


@dataclass
class Order:
    price: int = 0


@dataclass
class Gift(Order):
    pass


class Model(pydantic.BaseModel):
    price: int


class Fields(TypedDict):
    price: int


class Priced(Protocol):
    price: int


@pytest.mark.parametrize(
    ("hint", "allowed", "excluded"),
    [
        (Order, Gift, dict),
        (Gift, Gift, Order),
        (Annotated[Order | list[int], ""], list, int),
        (float, int, str),
        (Literal["a", 1], str, float),
        (Fields, dict, list),
        (Priced, Order, None),
        (Mapping[str, int], dict, None),
        (Any, list, None),
        (pydantic.EmailStr, str, None),
        (pydantic.AwareDatetime | None, datetime, None),
        (pydantic.IPvAnyAddress, IPv4Address, None),
        (pydantic.Json, dict, None),
        (pydantic.Json[list[int]], list, None),
        (Model, Model, dict),
        ("Unknown", list, None),
    ],
)
def test_what_an_annotation_allows(hint, allowed, excluded):
    assert RowType([hint]).allows(allowed, only_validates)
    assert excluded is None or not RowType([hint]).allows(excluded, only_validates)


class Shop(MethodMachine, label="v1"):
    orders: Table[int, Order]

    def __init__(self):
        self.orders = self.alias = Table()

    @command
    def fill(self):
        self.orders.update({1: Order(), 2: Order(), 3: {"price": 3}})


@pytest.fixture(scope="module")
def backup(tmp_path_factory):
    with ReplicaGroup(Shop, size=1, checking=False, timeout_s=60) as group:
        group.proxy(Shop).fill()
        group.replicas["a"].backup(path := tmp_path_factory.mktemp("rows") / "backup")
    return path


def rows(version, convert, attribute="orders"):
    return staticmethod(migration(version, rows=attribute)(lambda key, row: convert(key, row)))


def general(change):
    return migration(2)(lambda self: change(self.orders))


CASES = {
    "a row keeps its class": ([rows(2, lambda _, row: row if type(row) is dict else Gift())], ""),
    "through another class": (
        [rows(2, lambda _, row: [row]), rows(3, lambda _, row: row[0])],
        "",
    ),
    "a row gets another key": ([general(lambda orders: orders.update({4: orders.pop(3)}))], ""),
    "the class of another row": ([rows(2, lambda key, _: {"price": key})], "2 of type dict"),
    "through an alias": ([rows(2, lambda key, _: key, "alias")], "3 of type int"),
    "a new row": ([general(lambda orders: orders.update({4: "tea"}))], "1 of type str"),
}


@pytest.mark.slow_variants
@pytest.mark.parametrize("case", CASES)
def test_only_a_changed_class_after_the_last_migration_counts(backup, case):
    migrations, expected = CASES[case]
    members = {f"step_{at}": each for at, each in enumerate(migrations)} | {"__module__": __name__}
    release = type("Shop", (Shop,), members, label="v2", version=3)
    findings = check_release(release(), backup)
    assert [finding.code for finding in findings] == (["wrong-row-type"] if expected else [])
    assert all(f"it has {expected}. " in finding for finding in findings)
