"""Python adds ``__slotnames__`` or ``__annotations__`` to a class in whichever thread uses it."""

import builtins
import dataclasses
import functools
import itertools
import sys

import pytest

from consensus import MethodMachine, command
from consensus.codec.kinds.classes import ClassTable
from consensus.codec.kinds.records import caches_of
from consensus.hosting.deployment.loading import _classes
from consensus.machines.outcomes.exceptions import _known_bases
from consensus.machines.source.code import own_functions

SEARCHES = {
    "classes": lambda machine: ClassTable(machine).by_name().keys(),
    "functions": own_functions,
    "exceptions": _known_bases.__wrapped__,
    "module": lambda machine: _classes(builtins, Exception),
    "caches": caches_of,
}


@pytest.mark.parametrize("search", SEARCHES.values(), ids=SEARCHES)
def test_a_class_or_module_can_gain_an_attribute_after_any_line_of_a_search(search):
    class Shop(MethodMachine):
        @dataclasses.dataclass
        class Order:
            item: str

        @functools.cached_property
        def item(self):
            return self.order.item

        @command
        def place(self, order: Order) -> None:
            self.order = order

    lengths = itertools.cycle(range(7))

    def change_classes(frame, event, argument):
        length = next(lengths)
        for kind, number in itertools.product([Shop, Shop.Order, builtins], range(7)):
            setattr(kind, f"__cache_{number}__", None)
            if number >= length:
                delattr(kind, f"__cache_{number}__")
        return change_classes

    expected, tracer = search(Shop), sys.gettrace()
    sys.settrace(change_classes)
    try:
        found = search(Shop)
    finally:
        sys.settrace(tracer)
        for number in range(7):
            vars(builtins).pop(f"__cache_{number}__", None)
    assert found and found == expected
