"""Types of level 2, shared objects, paths in errors, and hashes."""

import enum
import threading
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import datetime
from decimal import Decimal

import pytest

from consensus.codec import ClassTable, InvalidValue, Level, ValueCodec, level_of, register_type
from consensus.codec.state.hashing import hash_steps
from consensus.codec.state.sampling import check_sample
from tests.consensus.codec.states import (
    CET,
    CODEC,
    Box,
    Doubling,
    Job,
    Plain,
    Sealed,
    Span,
    describe,
    every_type,
    hashes,
    read,
    written,
)


def test_every_type_works_as_an_argument():
    for value in every_type():
        assert describe(CODEC.loads(CODEC.dumps(value))) == describe(value)


def test_keys_that_are_not_a_number_stay_apart():
    keys = [float("nan"), float("nan"), (float("nan"),), (float("nan"),)]
    assert [len(each) for each in read(written([Counter(keys), set(keys)]))] == [4, 4]


def test_objects_are_shared_between_distant_parts_of_a_large_state():
    users = [Plain([number]) for number in range(1_500)]
    data = written({"set": set(users), "by_id": dict(enumerate(users)), "a": users, "b": (users,)})
    for state in read(data, 20_011), CODEC.loads(data.decode()):
        assert state["a"] is state["b"][0]
        assert state["a"] == list(state["by_id"].values()) and set(state["a"]) == state["set"]


def test_a_history_of_shared_objects_takes_linear_space():
    history = [Box()]
    for _ in range(100):
        history.append(Box([history[-1], history[-1]]))
    data = written({"history": history})
    assert len(data) < 20_000
    assert hashes(read(data)) == hashes({"history": history})


@pytest.mark.slow_variants
@pytest.mark.parametrize("wrap", [Sealed, lambda item: [item], lambda item: {1: item}])
def test_what_is_not_too_deep_to_write_can_be_read(wrap):
    value = "x" * 200_000
    with pytest.raises(TypeError, match="nests too deep"):
        for depth in range(1_000):
            value = wrap(value)
            if depth % 57 == 0:
                read(written(value))


def test_calls_cannot_contain_references():
    with pytest.raises(InvalidValue):
        CODEC.loads('[{"$":"shared 0","$":[]},{"$":"ref","$":0}]')


@pytest.mark.parametrize("check", [written, check_sample])
@pytest.mark.parametrize("size", [0, 3_000])
def test_errors_name_the_path_without_keys(check, size):
    users = {**{str(number): Box() for number in range(size)}, "ann": Box([threading.Lock()])}
    with pytest.raises(TypeError, match=r"at 'users'.* lock .*\(path: users\[\*\]\.item\[\*\]\)"):
        check({"users": users}, CODEC)
    users["ann"].item = pair = (Box(),)
    pair[0].item = pair
    with pytest.raises(TypeError, match=r"tuple contains itself.*users\[\*\]\.item"):
        check({"users": users}, CODEC)


def test_a_text_has_the_lowest_level_that_holds_its_value():
    assert level_of(CODEC.dumps(datetime(2026, 1, 1, tzinfo=CET))) == Level.TAGGED_2
    assert written([Sealed((1,))] * 2).endswith(b'"tagged values 1"')
    assert written([[]] * 2).endswith(b'"tagged values 2"')


def test_mistakes_in_registrations_are_reported():
    class Money(int):
        pass

    for arguments, reason in [
        ((Money, int), "both functions"),
        ((dict, list, dict), "without registration"),
        ((type("Plain", (), {}),), "another class"),
    ]:
        with pytest.raises(TypeError, match=reason):
            register_type(*arguments)
    for encode, decode in [(int, int), (Money, Money), (len, Money), (hex, Money)]:
        register_type(Money, encode, decode)
        with pytest.raises(TypeError, match=r"at 'a'.*Money"):
            written({"a": Money(5)})


def test_different_values_have_different_hashes():
    large = list(range(10_000))
    values = [
        *(value for value in every_type() if not hasattr(value, "__orig_class__")),
        *(1, 1.0, "1", Decimal("1.5"), [1, "a"], ["a", 1], [[1], []], [[], [1]], (1, "a")),
        *({"a": 1, "b": 1}, {"b": 1, "a": 1}, OrderedDict(a=1, b=1), deque(), deque(maxlen=1)),
        *(defaultdict(int), defaultdict(list), Box("a", ""), Box("", "a"), Job(1)),
        *(large, [*large[:-1], 0], set(large), set(large[1:]), "a" * 400_000, "a" * 400_001),
    ]
    assert len({hashes({"a": value})["a"] for value in values}) == len(values)


def test_hashes_ignore_what_may_differ_between_correct_members():
    used = [Box(1), Doubling(1), Span(1)]
    assert all(each.cached for each in used)
    large = [number << 20 for number in range(7_000)]
    first = {"a": used, "b": [[]] * 2, "c": {0, 8}, "d": set(large)}
    second = {
        "d": set(large[9:] + large[:9]),
        "c": {8, 0},
        "b": [[], []],
        "a": [Box(1), Doubling(1), Span(1)],
    }
    assert hashes(first) == hashes(second) == hashes(read(written(first)))


def test_all_types_together_have_the_same_hash_after_a_restore():
    state = {"values": every_type()}
    assert hashes(read(written(state))) == hashes(state)


def test_a_large_state_is_hashed_in_steps():
    assert len(list(hash_steps({"a": Box({"b": list(range(100_000))})}, CODEC))) > 15


class Shade(enum.Enum):
    PLAIN = 1
    UNEQUAL = Plain(1)


class Percent:
    def __init__(self, number):
        self.number = number


def test_a_value_that_cannot_be_read_back_is_refused_at_first_sight():
    classes = ClassTable(type("Shades", (), {"__module__": __name__}))
    check_sample({"a": Shade.PLAIN}, ValueCodec(classes))
    with pytest.raises(TypeError, match=r"at 'a'.*Shade could not be read back"):
        check_sample({"a": Shade.UNEQUAL}, ValueCodec(classes))


@pytest.mark.parametrize("size", [1, 20_000])
def test_a_snapshot_fails_if_one_value_of_a_class_cannot_be_read_back(size):
    register_type(Percent, lambda each: each.number, lambda number: Percent(range(101)[number]))
    values = [Percent(number % 101) for number in range(size)]
    assert [each.number for each in read(written(values))] == [each.number for each in values]
    with pytest.raises(TypeError, match=r"could not be read back.*Percent"):
        written([*values, Percent(101)])


def test_sets_in_sets_take_no_exponential_time():
    value = frozenset([1])
    for _ in range(40):
        value = frozenset([value])
    assert CODEC.dumps([value]).count("frozenset") == 41


def test_the_class_of_a_value_is_found_without_its_content():
    assert [CODEC.class_of(CODEC.dumps(each)) for each in (Box(), Plain(1), (1,), 1)] == [
        *(Box, Plain, tuple, int)
    ]
    assert CODEC.class_of('{"$":"class Box","$":{"item":{"$":"class New","$":1}}}') is Box
    assert CODEC.class_of('{"$":"class New","$":{}}') is None
