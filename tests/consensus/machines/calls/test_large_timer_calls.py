"""All members store the same call for a timer with large arguments."""

import dataclasses

import pytest

from consensus import MethodMachine, command
from consensus.codec.corrections import as_release
from consensus.machines.calls.encoding import VERBATIM_CHARACTERS
from consensus.machines.calls.signatures import MethodTable


@dataclasses.dataclass
class Letter:
    pages: dict


class Post(MethodMachine):
    @command
    def send(self, letter: Letter): ...


@pytest.mark.parametrize(("release", "is_same"), [((0, 8), False), ((0, 9), True)])
def test_the_call_does_not_depend_on_the_names_that_a_member_has_read(release, is_same):
    table, other = MethodTable(Post), MethodTable(Post)
    other.codec.classes.short_names["Short"] = Letter
    # Reading merges these two keys, so it shows whether the call was encoded again.
    letter = Letter({"\ud83d\ude00": "x" * VERBATIM_CHARACTERS, "\U0001f600": ""})
    with as_release(release):
        calls = {it.prepare_arguments(it.get("send"), {"letter": letter}) for it in (table, other)}
    assert (len(calls) == 1) is is_same
