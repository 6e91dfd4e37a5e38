"""The types that a release has added. ``tests/upgrade/test_new_types.py`` has stored data."""

from decimal import Decimal
from fractions import Fraction

import pytest

from consensus import InvalidCommand, MethodMachine, command, query, register_type
from consensus.backup.untagged import loads_untagged
from consensus.codec import InvalidValue, NeedsUpgrade, ValueCodec
from consensus.codec.corrections import as_release
from consensus.codec.kinds.conversions import FIXED_TYPES, SINCE_BY_TAG
from consensus.codec.writing.deep import DeepWalk, write_deep
from consensus.machines.signatures.arguments import Converter
from consensus.runtime.releases import NEWEST_RELEASE, RELEASE_0_7, RELEASES
from consensus.statemachine import GroupTime

SAMPLES = [Fraction(1, 3)]
TYPES_OF_0_7 = 28


class Ratios(MethodMachine):
    def __init__(self):
        self.total = Fraction(1, 2)

    @command
    def add(self, ratio: Fraction) -> Fraction:
        self.total += ratio
        return self.total

    @query
    def read(self) -> Fraction:
        return self.total


def test_each_new_conversion_names_its_release_and_has_a_sample():
    assert len(FIXED_TYPES) == TYPES_OF_0_7
    assert {type(each).__name__ for each in SAMPLES} == SINCE_BY_TAG.keys()


@pytest.mark.parametrize("value", SAMPLES)
@pytest.mark.parametrize(
    "write",
    [
        lambda codec, value: codec.dumps({"a": [value]}),
        lambda codec, value: codec.for_rows().row_texts((value,))[0],
        lambda codec, value: write_deep(value, DeepWalk(codec, None)),
    ],
    ids=["prepared", "row", "deep"],
)
def test_no_writer_writes_a_type_before_its_release(value, write):
    codec, name = ValueCodec(), type(value).__name__
    before = RELEASES[RELEASES.index(SINCE_BY_TAG[name]) - 1]
    assert name in write(codec, value)  # the writers are prepared now
    with as_release(before), pytest.raises(TypeError, match=name):
        write(codec, value)


def test_a_state_waits_for_the_activation():
    time = GroupTime(release=RELEASE_0_7)
    codec = ValueCodec().for_state_of(object(), time)
    with pytest.raises(NeedsUpgrade):
        codec.dumps(Fraction(1, 3))
    time.release = NEWEST_RELEASE
    assert codec.dumps(Fraction(1, 3)) == '{"$":"Fraction","$":[1,3]}'


def test_a_type_of_release_0_7_takes_no_registration():
    with pytest.raises(TypeError, match="supported without registration"):
        register_type(Decimal, str, Decimal)


def test_a_fraction_may_have_more_digits_than_python_prints():
    codec, value = ValueCodec(), Fraction(-1, 7**6000)
    assert codec.loads(codec.dumps(value)) == value


@pytest.mark.parametrize("content", ['["1e999999999"]', '["1",2]', "[1,0]", '"12"', "null"])
def test_a_malformed_fraction_is_refused(content):
    with pytest.raises(InvalidValue):
        ValueCodec().loads(f'{{"$":"Fraction","$":{content}}}')


def test_fractions_are_text_in_json():
    def convert(value):
        return Converter().arguments(Ratios._raftyard_methods.get("add"), {"ratio": value})

    found = [convert(each)["ratio"] for each in ("1/3", 2, 0.00001, "0.25")]
    assert found == [Fraction(1, 3), 2, Fraction(1, 100_000), Fraction(1, 4)]
    for wrong in "1e999999999", "1/0", "half", [1, 3]:
        with pytest.raises(InvalidCommand):
            convert(wrong)
    with pytest.raises(InvalidCommand, match="more than 20000 characters"):
        convert("0." + "3" * 3_000_000)
    assert loads_untagged(ValueCodec().dumps([Fraction(-1, 3)])) == ["-1/3"]


@pytest.mark.slow
def test_a_new_group_takes_a_fraction_with_its_first_call(replica_group):
    group = replica_group(Ratios)
    ratios = group.proxy(Ratios)
    assert ratios.read() == Fraction(1, 2)
    assert ratios.add(Fraction(1, 3)) == Fraction(5, 6)
    group.restart("b")
    group.settle()
    assert not group.problems()
