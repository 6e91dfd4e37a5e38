"""An argument that contradicts its annotation is rejected, and JSON is converted to match it."""

import asyncio
import enum
import json
from collections.abc import Iterable, Sequence
from dataclasses import InitVar, dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Generic,
    Literal,
    NewType,
    NotRequired,
    Protocol,
    ReadOnly,
    TypeAliasType,
    TypedDict,
    TypeVar,
    Unpack,
)
from uuid import UUID

import attrs
import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus import InvalidCommand, MethodMachine, command, context, query
from consensus.backup.untagged import loads_untagged
from consensus.codec import ValueCodec
from consensus.codec.corrections import as_release
from consensus.deployment.versions.activation import Activation
from consensus.machines.signatures.arguments import Converter
from consensus.machines.signatures.matching import AnnotatedArguments
from consensus.testing import ReplicaGroup
from consensus.types import Entry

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
    length: "NotRequired[int]"
    inner: "NotRequired[list[Window]]"


class Named(TypedDict):
    name: str


class Box(TypedDict, Generic[T]):
    item: ReadOnly[T]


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

    @command
    def echo(self, value=None, ids: list[int] = (), mode: Literal["a", "b"] = "a", **rest: bytes):
        return value

    @command
    def keys(self, by_number: dict[int, int] | None = None, by_name: dict[str, int] | None = None):
        return [*(by_number or by_name)]


@pytest.fixture(scope="module")
def group():
    with ReplicaGroup(Accounts, size=1, checking=False) as group:
        yield group


@pytest.fixture
def accounts(group):
    return group.proxy(Accounts)


def test_every_way_to_call_rejects_a_wrong_class(accounts):
    calls = [
        lambda: accounts.credit(str(ID)),
        lambda: accounts.credit(ID.bytes),
        lambda: accounts.credit(key=str(ID)),
        lambda: asyncio.run(accounts.credit.aio(str(ID))),
        lambda: accounts.balance(str(ID)),
        lambda: accounts.balance.watch(str(ID)),
        lambda: Accounts.encode("credit", account=str(ID)),
    ]
    for call in calls * 2:
        with pytest.raises(TypeError, match="'account' must be UUID, but the call has"):
            call()
    assert accounts.credit(ID) == 1


@pytest.mark.parametrize(
    ("name", "right", "wrong"),
    [("ids", [1], ["1"]), ("ids", [1], [1] * 99 + ["1"]), ("mode", "b", "c"), ("other", b"", "")],
)
def test_a_correct_call_does_not_vouch_for_the_next(accounts, name, right, wrong):
    for _ in range(2):
        accounts.echo(**{name: right})
        with pytest.raises(InvalidCommand, match=f"Accounts.echo: '{name}' must be"):
            accounts.echo(**{name: wrong})


def test_timers_and_logged_calls_are_not_checked(accounts):
    assert accounts.credit_later("b") is None
    machine = Accounts()
    machine.apply(Entry(1, 1, 0, b'{"args":{"account":"b"},"checked":true,"method":"credit"}'))
    assert machine.balances == {"b": 1}


@pytest.mark.parametrize(("name", "keys"), [("by_number", [1]), ("by_name", ["1"])])
def test_encode_sends_plain_json_only_if_that_matches(name, keys):
    assert Accounts().apply(Entry(1, 1, 0, Accounts.encode("keys", **{name: {1: 2}}))) == keys


def nested(depth):
    return json.loads("[" * depth + "]" * depth)


def test_an_argument_can_have_100_levels(accounts):
    assert accounts.echo(nested(100)) == nested(100)
    with pytest.raises(InvalidCommand, match="deeper than 100"):
        accounts.echo(nested(101))


def test_an_old_log_entry_with_the_last_two_levels_stays_refused():
    machine, deep = Accounts(), Accounts.encode("echo", value=nested(99))
    machine._raftyard_adapter.time.release = (0, 12)
    assert "deeper than 100" in machine.apply(Entry(1, 1, 0, deep))["refused"]


def test_the_last_two_levels_need_the_activation(monkeypatch):
    table = Accounts._raftyard_methods
    with as_release((0, 12)), pytest.raises(InvalidCommand, match="deeper than 100"):
        table.prepare_arguments(table.get("echo"), {"value": nested(99)})  # as for a timer
    monkeypatch.setattr(Activation, "_awaited_members", lambda _: {"other": "0.12.0"})
    with ReplicaGroup(Accounts, size=1, checking=False) as group:
        assert group.proxy(Accounts).echo(nested(98)) == nested(98)
        with pytest.raises(InvalidCommand, match="deeper than 100"):
            group.proxy(Accounts).echo(nested(99))


def contradiction(hint, value):
    def method(self, value, hidden: "Fraction"): ...

    method.__annotations__["value"] = hint
    try:
        AnnotatedArguments(method, {}).check({"value": value, "hidden": 1})
    except InvalidCommand as error:
        return str(error)
    return ""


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
        (list[Line], [Line(1)], [Line(1), {"count": 1}]),
        (tuple[int, str], (1, ""), (1,)),
        (Literal["a"], "a", "b"),
        (Named, {"name": ""}, {}),
        (Window, {"inner": [{"length": 1}]}, {"inner": [{"length": "1"}]}),
        (list[list[int] | list[str]], [[1], [""]], [[1], [1, ""]]),
        (Sequence[UUID], (ID,), str(ID)),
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

    annotated = AnnotatedArguments(method, {})
    annotated.check({"day": None})
    assert annotated.quick_tests({"day": None}) == []


def test_unpacked_keywords_have_their_own_annotations():
    def method(self, **named: Unpack[Named]): ...

    with pytest.raises(InvalidCommand, match="'name' must be str"):
        AnnotatedArguments(method, {}).check({"name": 1})


def from_json(hint, sent):
    text = json.dumps(sent)
    converter = Converter(source=text.encode())
    return converter.by_hints("put", {"value": hint}, {"value": json.loads(text)})["value"]


@attrs.define
class Private:
    _key: UUID


@dataclass
class Loose:
    seed: InitVar[UUID]
    key: UUID = None

    def __post_init__(self, seed):
        self.key = self.key or seed


class Rate(enum.Enum):
    FULL = 1.0


@pytest.mark.parametrize(
    ("hint", "sent", "expected"),
    [
        (Private, {"key": str(ID)}, Private(ID)),
        (Loose, {"seed": str(ID), "key": None}, Loose(ID)),
        (Rate, 1, Rate.FULL),
        (set[int] | list[int], [2, 1, 1], [2, 1, 1]),
        (tuple[int, *tuple[str, ...]], [1, "a", "b"], (1, "a", "b")),
        (tuple[int, Unpack[tuple[str, ...]]], [1, "a", "b"], (1, "a", "b")),  # noqa: UP044
        ([int], [1], [1]),
        (dict[str], {"a": 1}, {"a": 1}),
        (list[int, str], [1, "a"], [1, "a"]),
    ],
)
def test_unusual_annotations_work_for_json_and_python(hint, sent, expected):
    assert (from_json(hint, sent), contradiction(hint, expected)) == (expected, "")


class Sum(TypedDict):
    parts: "list[Sum | Product | int]"
    sign: Literal["+"]


class Product(TypedDict):
    parts: "list[Sum | Product | int]"
    sign: Literal["*"]


def test_a_deep_tree_of_alternatives_does_not_take_exponential_time():
    right, wrong = 1, "1"
    for sign in "+**" * 13:
        right, wrong = (
            {"parts": [it, {"parts": [], "sign": sign}], "sign": sign} for it in (right, wrong)
        )
    assert (from_json(Sum | Product, right), contradiction(Sum | Product, right)) == (right, "")
    assert contradiction(Sum | Product, wrong)
    with pytest.raises(InvalidCommand, match=r"'value' must be Sum \| Product"):
        from_json(Sum | Product, wrong)


def test_a_long_key_is_not_repeated_for_each_item():
    with pytest.raises(InvalidCommand, match=r"'value\.k{60}\[0\]' must be UUID"):
        from_json(dict[str, list[UUID]], {"k" * 1000: [1]})


def test_the_check_consumes_no_iterator_and_ends_in_a_cycle():
    items, window = iter("a"), {"inner": []}
    window["inner"] += [window, window]
    assert contradiction(Iterable[int], items) == contradiction(Window, window) == ""
    assert [*items] == ["a"]


class Stranger:
    """No generated annotation allows it."""


LEAVES = st.sampled_from(
    [
        (int, st.integers()),
        (str, st.text("01a[")),
        (bool, st.booleans()),
        (float, st.floats(allow_nan=False, allow_infinity=False)),
        (UUID, st.uuids()),
        (Decimal, st.decimals(allow_nan=False, allow_infinity=False)),
        (bytes, st.binary()),
        (Literal["a", 7], st.sampled_from(["a", 7])),
        (datetime, st.datetimes(timezones=st.sampled_from([None, UTC]))),
    ]
).map(lambda pair: (*pair, st.builds(Stranger)))


def containing(inner):
    """Return annotations, each with its values and with values that have one wrong part."""

    def forms(key, item):
        (keys, right_keys, wrong_keys), (hint, right, wrong) = key, item
        rights = st.lists(right, max_size=3)
        wrongs = st.builds(lambda a, b, c: [*a, b, *c], rights, wrong, rights)
        wrong_pairs = st.tuples(right_keys, wrong) | st.tuples(wrong_keys, right)
        return st.sampled_from(
            [
                (list[hint], rights, wrongs),
                (tuple[hint, ...] | list[hint], rights, wrongs),
                (tuple[hint, ...], rights.map(tuple), wrongs.map(tuple)),
                (tuple[keys, hint], st.tuples(right_keys, right), wrong_pairs),
                (set[keys], st.sets(right_keys, max_size=3), wrong_keys.map(lambda it: {it})),
                (hint | None, right | st.none(), wrong),
                (
                    Named | Box[hint],
                    *(st.fixed_dictionaries({"item": it}) for it in (right, wrong)),
                ),
                (
                    dict[keys, hint],
                    st.dictionaries(right_keys, right, max_size=3),
                    wrong_pairs.map(lambda pair: dict([pair])),
                ),
            ]
        )

    return st.tuples(LEAVES, inner).flatmap(lambda pair: forms(*pair))


@pytest.mark.parametrize("value", [1, True])
def test_equal_literals_keep_their_class(value):
    assert from_json(Literal[1, True], value) is value


def test_a_key_of_bytes_can_be_base64_as_in_results():
    sent = {"value": {'{"base64": "/w=="}': 1, "a": 2}}
    converted = Converter().by_hints("put", {"value": dict[bytes, int]}, sent)
    assert converted == {"value": {b"\xff": 1, b"a": 2}}


@given(st.recursive(LEAVES, containing, max_leaves=4), st.data())
def test_generated_values_match_and_return_unchanged_from_json(case, data):
    hint, right, wrong = case
    value = data.draw(right)
    assert contradiction(hint, value) == ""
    found = contradiction(hint, data.draw(wrong))
    assert "Stranger in place of" in found or "without 'name' in place of Named" in found
    converted = from_json(hint, loads_untagged(ValueCodec().dumps(value)))
    assert (converted, contradiction(hint, converted)) == (value, "")
