"""An argument that contradicts its annotation gets a warning, and the call keeps its effect."""

import asyncio
import enum
import inspect
import warnings
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import TYPE_CHECKING, Annotated, Any, Literal, NewType, Protocol, TypedDict, TypeVar
from uuid import UUID

import pydantic
import pytest
from typing_extensions import TypeAliasType

from consensus import MethodMachine, command, context, query
from consensus.machines.calls.contradictions import AnnotatedArguments
from consensus.testing import ReplicaGroup

if TYPE_CHECKING:
    from datetime import date
    from fractions import Fraction

ID = UUID(int=7)
T = TypeVar("T")


class Size(enum.StrEnum):
    SMALL = "s"


@dataclass
class Line:
    count: int


class Window(TypedDict):
    length: int


class Counted(Protocol):
    count: int


class Accounts(MethodMachine):
    def __init__(self):
        self.balances = {}

    @command(renamed_arguments={"key": "account"})
    def credit(self, account: UUID, amount: int = 1) -> int:
        self.balances[account] = self.balances.get(account, 0) + amount
        return self.balances[account]

    @command
    def credit_later(self, account: str) -> None:
        context.schedule(self.credit, account, after=60)

    @query
    def balance(self, account: UUID) -> int:
        return self.balances.get(account, 0)


@pytest.fixture(scope="module")
def group():
    with ReplicaGroup(Accounts, size=1, checking=False) as group:
        yield group


@pytest.fixture
def accounts(group):
    return group.proxy(Accounts)


@pytest.fixture
def caught():
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("ignore")
        warnings.filterwarnings("default", "the argument")
        yield caught


def next_line():
    return __file__, inspect.currentframe().f_back.f_lineno + 1


def places(caught):
    return [(each.filename, each.lineno) for each in caught]


@pytest.mark.parametrize("key", [str(ID), ID.bytes], ids=["template", "codec"])
def test_each_line_gets_one_warning_and_the_call_keeps_its_effect(accounts, caught, key):
    for _ in range(3):
        accounts.credit(ID, 10)
        first = next_line()
        accounts.credit(key)
        second = next_line()
        balance = accounts.credit(key)
    assert balance == 6
    assert places(caught) == [first, second]
    assert str(caught[0].message).startswith(
        "the argument 'account' of Accounts.credit is annotated as UUID, "
        f"and gets a value of type {type(key).__name__}"
    )


def test_queries_watches_coroutines_and_former_names_get_the_warning(accounts, caught):
    async def call():
        expected.append(next_line())
        await accounts.credit.aio("a")

    expected = [next_line()]
    accounts.balance("a")
    expected.append(next_line())
    accounts.balance.watch("a").close()
    expected.append(next_line())
    accounts.credit(key="a")
    asyncio.run(call())
    assert places(caught) == expected


def test_a_timer_gets_the_warning_and_no_filter_changes_the_result(accounts, caught):
    with warnings.catch_warnings():
        warnings.filterwarnings("error", "the argument")
        assert accounts.credit_later("b") is None
    accounts.credit_later("b")
    assert places(caught) == [(__file__, inspect.getsourcelines(Accounts.credit_later)[1] + 2)]


def contradiction(hint, value):
    def method(self, value, hidden: "Fraction"): ...

    method.__annotations__["value"] = hint
    return AnnotatedArguments(method, {}).contradiction({"value": value, "hidden": 1})


@pytest.mark.parametrize(
    ("hint", "right", "wrong"),
    [
        (Line, Line(1), {"count": 1}),
        (Size, Size.SMALL, "s"),
        (Decimal, Decimal(1), 1.0),
        (Line | Size | None, None, "s"),
        (float | UUID, 1, "1"),
        (bytes, bytearray(), ""),
        (tuple[int, ...], (1,), [1]),
        (Sequence[int], [1], {1}),
        (Window, {"length": 1}, [1]),
        (Literal[Size.SMALL, 1], Size.SMALL, "s"),
        (NewType("Key", UUID), ID, str(ID)),
        (Annotated[UUID, "a note"], ID, str(ID)),
        (TypeAliasType("Keys", list[T] | T, type_params=(T,))[UUID], ID, str(ID)),
        ("Line", Line(1), 1),
        ("date | None", None, "2030-01-01"),
    ],
)
def test_a_value_of_another_class_is_a_contradiction(hint, right, wrong):
    assert contradiction(hint, right) == ""
    assert "'value'" in contradiction(hint, wrong)


@pytest.mark.parametrize(
    "hint", [Any, object, T, Counted, Line | Any, pydantic.AwareDatetime, "Fraction", "1 +"]
)
def test_an_annotation_that_names_no_class_allows_everything(hint):
    assert contradiction(hint, "a") == ""


def test_a_default_of_none_allows_none():
    def method(self, day: "date" = None): ...  # noqa: RUF013

    assert AnnotatedArguments(method, {}).contradiction({"day": None}) == ""
