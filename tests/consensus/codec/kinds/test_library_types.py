"""Records keep the order of their fields, and the manual's registrations work."""

import copy
import dataclasses
import subprocess
import sys

import pydantic
import pytest

from consensus.codec import ClassTable, ValueCodec
from consensus.codec.corrections import as_release
from consensus.codec.kinds.records import instance_of
from consensus.codec.state.copying import Copier
from consensus.runtime.releases import RELEASE_0_6, RELEASE_0_7
from tests.upgrade.releases import ROOT


class Customer(pydantic.BaseModel):
    fax: str = pydantic.Field("", deprecated="use email")
    email: str


class InDict:
    def __get__(self, record, kind):
        return 0 if record is None else vars(record)["first"]

    def __set__(self, record, value):
        vars(record)["first"] = value


@dataclasses.dataclass
class Pair:
    first: int = InDict()
    second: int = 2


class Tags(pydantic.RootModel[list[str]]):
    _uses: int = 0


class Machine:
    pass


def restored(value, for_rows=False):
    codec = ValueCodec(ClassTable(Machine))
    codec = codec.for_rows() if for_rows else codec
    return codec.loads(codec.dumps(value))


@pytest.mark.filterwarnings("error:use email")
@pytest.mark.parametrize("record", [Customer(email="a"), Pair(1)], ids=["model", "dataclass"])
def test_a_field_with_a_descriptor_keeps_its_place(record):
    expected = list(vars(copy.copy(record)).items())
    copies = restored(record), restored(record, for_rows=True), Copier(copy.deepcopy).copy(record)
    assert [list(vars(each).items()) for each in copies] == [expected] * 3
    with as_release(RELEASE_0_6):  # a command has the same result as on members of that release
        assert list(vars(restored(record)).items()) == expected[::-1]


def test_a_new_deprecated_field_gets_its_default_from_the_activation_on():
    assert vars(instance_of(Customer, {"email": "a"})) == {"email": "a", "fax": ""}
    with as_release(RELEASE_0_7), pytest.raises(AttributeError):
        instance_of(Customer, {"email": "a"})


@pytest.mark.parametrize("for_rows", [False, True])
def test_a_root_model_keeps_its_private_attribute(for_rows):
    tags = Tags(["a"])
    tags._uses = 3
    again = restored(tags, for_rows)
    assert (again.root, again._uses, again.model_dump_json()) == (["a"], 3, '["a"]')
    with as_release(RELEASE_0_6), pytest.raises(TypeError, match="cannot be replicated"):
        restored(tags, for_rows)


REGISTERED = """
import msgspec
from pydantic import ByteSize, NameEmail, Secret
from consensus import register_type
from consensus.codec import ValueCodec

{registrations}
codec = ValueCodec()
for value in ByteSize(5), NameEmail("Ann", "ann@example.org"), Secret[int](1), msgspec.UNSET:
    (again,) = codec.loads(codec.dumps([value]))
    assert (type(again), again) == (type(value), value)
"""


@pytest.mark.slow
def test_the_registrations_of_the_manual_work():
    page = (ROOT / "docs/library/MACHINES.md").read_text()
    registrations = page.partition("## Types that need care")[2].split("```")[1].removeprefix("py")
    program = REGISTERED.format(registrations=registrations)
    subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=True, timeout=100)
