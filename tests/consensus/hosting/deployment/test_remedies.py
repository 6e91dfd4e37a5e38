"""The remedy of a refusal works as it is written, also after earlier refactorings."""

import ast
import itertools
import re

import pytest

from consensus.errors import IncompatibleProgram
from statemachines import subscribe
from tests.consensus.hosting.shop import (  # noqa: F401
    assert_refused,
    declare,
    member,
    release,
)

# ruff: noqa: F811


def advised_renames(member, module):
    with pytest.raises(IncompatibleProgram) as refusal:
        member(module)
    return ast.literal_eval(re.search(r"__renamed_fields__ = (\{.*?\})", str(refusal.value))[1])


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    "declared", [{"visits": "calls"}, {"calls": "hits"}, {"visits": "calls", "calls": "hits"}]
)
def test_an_attribute_is_renamed_twice(member, release, declared):
    def renamed(name, renames):
        return release(("self.visits", f"self.{name}"), declare(f"__renamed_fields__ = {renames}"))

    first = release()
    member(first).keep(1)
    member(renamed("calls", {"visits": "calls"})).keep(2)
    advice = advised_renames(member, renamed("hits", declared))
    member(renamed("hits", advice)).keep(3)
    assert member(first).read()[0] == 3


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    "declared", [{"mail": "email"}, {"email": "to"}, {"mail": "email", "email": "to"}]
)
def test_a_field_is_renamed_twice(member, release, declared):
    def renamed(name, renames):
        return release(("mail: str", f"__renamed_fields__ = {renames}\n    {name}: str"))

    second = renamed("email", {"mail": "email"})
    member(second).put(1, second.Person("ann@"))
    third = renamed("to", advised_renames(member, renamed("to", declared)))
    assert member(third).read()[2] == [third.Person("ann@")]


def test_the_advice_does_not_guess_which_field_has_which_name(member, release):
    first = release(('mail: str = ""', 'mail: str = ""\n    city: str = ""'))
    member(first).keep(first.Person("ann@", "Ulm"))
    second = release(('mail: str = ""', 'town: str = ""\n    email: str = ""'))
    assert advised_renames(member, second) == {"mail": "new_name", "city": "new_name"}


@pytest.mark.parametrize("green", ["BLUE = 3", "GREEN = 3"])
def test_a_dropped_member_gives_up_no_other_member(member, release, green):
    first = release()
    shop = member(first)
    shop.put(1, first.Color.RED)
    shop.put(2, first.Color.GREEN)
    changes = ("RED = 1", ""), ("GREEN = 2", green)
    one = release(*changes, declare('__dropped__ = ["Color.RED"]'))
    assert_refused(member, one, "which GREEN had (stored: 1 in the state of Shop)")
    both = release(*changes, declare('__dropped__ = ["Color.RED", "Color.GREEN"]'))
    assert member(both).read()[2] == [None, None]


@pytest.mark.parametrize("decorator", ["@dataclass", "@dataclass(slots=True)"])
def test_a_rename_is_declared_after_values_were_stored_with_the_new_name(
    member, release, decorator
):
    undeclared = release(("@dataclass", decorator), ("mail: str", "email: str"))
    member(undeclared).put(1, undeclared.Person("ann@"))
    declaration = '__renamed_fields__ = {"mail": "email"}\n    email: str'
    declared = release(("@dataclass", decorator), ("mail: str", declaration))
    assert member(declared).read()[2] == [declared.Person("ann@")]
    assert not member.replica.status().problems


def test_a_consumer_passes_over_the_events_of_a_dropped_class(member, release):
    first = release()
    shop = member(first)
    list(subscribe(shop, name="mailer", idle_s=0.01))
    for event in 1, first.Person("ann@"), None, [first.Person("bob@")]:
        shop.emit(event)
    removed = ("class Person", "class Customer")
    assert_refused(member, release(removed), '__dropped__ = ["Person"]')
    shop = member(release(removed, declare('__dropped__ = ["Person"]')))
    events = itertools.islice(subscribe(shop, name="mailer"), 3)
    assert [each.value for each in events] == [1, None, [None]]
