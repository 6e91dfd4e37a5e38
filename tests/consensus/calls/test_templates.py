"""A template gives the bytes of ``Call.encode``."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from consensus.calls.channels import template_of
from consensus.machines.signatures.encoding import Call

SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text()
LISTS = st.lists(SCALARS | st.lists(SCALARS, max_size=3), max_size=16)


@settings(deadline=None)
@given(st.dictionaries(st.text('a%s"é'), SCALARS | LISTS, max_size=4))
def test_a_template_encodes_other_values_of_its_types(arguments):
    template = template_of(Call("m%d", {name: type(each)() for name, each in arguments.items()}))
    assert template((*arguments.values(),)) == Call("m%d", arguments).encode(None)


def test_each_way_to_pass_arguments_is_checked_and_encoded(member):
    book = member.ledger.book
    for name in "ab":
        results = book(name), book(name, 2), book(name, amount=3), book(amount=4, account=name)
        assert results == (1, 3, 6, 10)
        with pytest.raises(TypeError, match="must be int"):
            book(name, True)
    assert [member.ledger.echo(each) == each for each in (1, 10**5000)] == [True, True]
    for items in [1, "a"], [(1, 2)], [b"a"], [10**5000], [*range(17)], []:
        assert member.ledger.echo(items) == items
        assert member.ledger.echo([items]) == [items]
        assert member.ledger.echo([[items]]) == [[items]]
