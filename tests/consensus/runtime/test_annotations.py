"""An annotation means the same on each Python, also if a member has the name of a type."""

import importlib
import sys
from collections import abc
from datetime import date
from typing import Optional
from uuid import UUID

import pytest

from consensus.runtime.annotations import hints_of, uncovered_hints_of

HIDDEN = """
import dataclasses, datetime as time, functools, typing, attrs
from datetime import date
from consensus import MethodMachine, command, query

class Notes(MethodMachine):
    @property
    def date(self): ...
    @command
    def add(self, tags: list[str], day: date, days: typing.Optional[list[date]], at: time.time): ...
    @query
    def list(self): ...
    def time(self): ...

{decorator}
class Note{base}:
    class Kind: ...
    tags: list[str]
    others: list
    day: date | None
    kind: Kind
    def list(self): ...
    @functools.cached_property
    def date(self): ...

@dataclasses.dataclass
class Entry:
    created: date
    date: date = None
"""
UNDER_TYPE_CHECKING = """
from __future__ import annotations
from typing import TYPE_CHECKING
if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import date
    from absent.models import Collection
    from hinted_exports import UUID
    class Path: ...

class Shop:
    def add(self, to: Collection, at: Path, day: date, key: UUID, items: Sequence[int]): ...
    @property
    def date(self): ...
"""


@pytest.fixture
def load(tmp_path, monkeypatch):
    def load(name, source):
        (tmp_path / f"{name}.py").write_text(source)
        importlib.invalidate_caches()
        return importlib.import_module(name)

    monkeypatch.syspath_prepend(tmp_path)
    yield load
    for name in [name for name in sys.modules if name.startswith("hinted_")]:
        del sys.modules[name]


@pytest.mark.parametrize("future", ["", "from __future__ import annotations"])
@pytest.mark.parametrize(
    ("decorator", "base"),
    [("@dataclasses.dataclass", ""), ("@attrs.define", ""), ("", "(typing.NamedTuple)")],
)
def test_a_member_hides_no_type(load, future, decorator, base):
    source = HIDDEN.format(decorator=decorator, base=base)
    if base:  # a named tuple has no ``__dict__``
        source = source.replace("functools.cached_property", "property")
    module = load("hinted_notes", future + source)
    days, time = Optional[list[date]], module.time.time  # noqa: UP045
    arguments = {"tags": list[str], "day": date, "days": days, "at": time}
    assert hints_of(module.Notes.add) == uncovered_hints_of(module.Notes.add) == arguments
    fields = {"tags": list[str], "others": list, "day": date | None, "kind": module.Note.Kind}
    assert hints_of(module.Note) == fields
    assert hints_of(module.Entry) == {"created": date, "date": date}


def test_only_a_standard_type_stands_for_a_name_under_type_checking(load):
    load("hinted_exports", "from uuid import UUID")
    shop = load("hinted_shop", UNDER_TYPE_CHECKING).Shop
    assert hints_of(shop.add) == {"day": date, "key": UUID, "items": abc.Sequence[int]}
    assert uncovered_hints_of(shop.add) == {}
