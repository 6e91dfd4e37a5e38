"""A codec reads the records that an earlier release of its program has written."""

import pytest

from consensus.backup.untagged import loads_untagged
from consensus.codec import InvalidValue, ValueCodec
from tests.refactorings.programs import load

HEAD = """
from dataclasses import dataclass, field
from datetime import date
from typing import NamedTuple
import attrs, msgspec
from pydantic import BaseModel, PrivateAttr, model_validator
from consensus import MethodMachine
class Shop(MethodMachine): ...
"""
ITEM = "@dataclass\nclass Item:\n name: str\n"
MODEL = "class Item(BaseModel):\n name: str\n"


def program(source):
    module = load(HEAD + source)
    module.codec = module.Shop._raftyard_methods.codec
    return module


def read_item(former, later):
    return later.codec.loads(former.codec.dumps(former.Item(name="a")))


def with_factory(definition):
    return program(f"{definition}\n{ITEM} new: object = field(default_factory=Factory)")


@pytest.mark.parametrize(
    "definition",
    [
        "Factory = lambda: {'en': [1, 2]}",
        "Factory = str",
        "@dataclass\nclass Factory:\n tags: list = field(default_factory=lambda: ['a'])",
        "@attrs.define\nclass Factory:\n rate: int = 1",
        "class Factory(BaseModel):\n rate: int = 1\n _uses: int = 0",
        "class Factory(msgspec.Struct):\n rate: int = 1",
        "class Factory(NamedTuple):\n rate: int = 1",
    ],
)
def test_a_new_field_gets_the_value_of_a_constant_factory(definition):
    later = with_factory(definition)
    assert read_item(program(ITEM), later) == later.Item("a")


@pytest.mark.parametrize(
    "definition",
    [
        "Factory = date.today",
        "Factory = lambda: [date.today()]",
        "Factory = lambda day=date.today(): day",
        "@dataclass\nclass Factory:\n day: date = field(default_factory=date.today)",
        "@dataclass\nclass Factory:\n day: int = 0\n def __post_init__(self): ...",
        "@dataclass(init=False)\nclass Factory:\n day: int = 0\n def __init__(self): ...",
        "@attrs.define\nclass Factory:\n day: int = attrs.field(default=0, converter=id)",
        "class Factory(BaseModel):\n a: int = 0\n _day = PrivateAttr(default_factory=date.today)",
        "class Factory(BaseModel):\n a: int = 0\n _b: int = 0\n def model_post_init(self, _): ...",
        "class Factory(BaseModel):\n a: int = 0\n b = model_validator(mode='after')(lambda m: m)",
    ],
)
def test_a_factory_that_may_differ_between_members_is_no_default(definition):
    with pytest.raises(InvalidValue, match="lacks 'new'"):
        read_item(program(ITEM), with_factory(definition))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("", " _uses: list = []"),
        ("", " _uses: int"),
        (" _last: int = 1", " _first: int = 0\n _last: int = 1"),
        ("", " model_config = {'extra': 'allow'}"),
    ],
)
def test_a_stored_model_becomes_what_its_new_class_would_create(before, after):
    later = program(MODEL + after)
    found = read_item(program(MODEL + before), later)
    assert later.codec.dumps(found) == later.codec.dumps(later.Item(name="a"))


def test_a_deleted_private_attribute_stays_deleted():
    release = program(MODEL + " _uses: int = 0")
    item = release.Item(name="a")
    del item._uses
    assert not hasattr(release.codec.loads(release.codec.dumps(item)), "_uses")


RENAMES = """
@dataclass
class Base:
    title: str
    __renamed_fields__ = {"name": "title"}
@dataclass
class Item(Base):
    author: str = ""
    __renamed_fields__ = {"owner": "author"}
"""


def test_the_renames_of_a_base_class_apply_beside_those_of_its_subclass():
    later = program(RENAMES)
    found = read_item(program(ITEM + " owner: str = 'ada'"), later)
    assert vars(found) == {"title": "a", "author": "ada"}


def test_a_result_as_json_has_the_present_names():
    release = program(RENAMES)
    text = release.codec.dumps([release.Base("a"), {"name": 1}])
    assert loads_untagged(text, release.codec) == [{"title": "a"}, {"name": 1}]


def test_the_text_of_a_row_does_not_depend_on_earlier_rows():
    release = program(ITEM + " count: int = 0")
    rows = [release.Item(name) for name in ("a", ("b",), "c", "d")]
    rows[2].extra = 1
    del rows[3].name
    rows.append(None)
    classes = release.codec.classes
    texts = [ValueCodec(classes, canonical=True).dumps(row) for row in rows]
    for first in rows:
        codec = ValueCodec(classes, canonical=True)
        codec.dumps(first)
        assert list(map(codec.dumps, rows)) == texts
