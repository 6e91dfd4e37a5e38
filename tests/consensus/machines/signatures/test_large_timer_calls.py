"""All members store the same call for a timer with large arguments."""

import dataclasses

from consensus import MethodMachine, command
from consensus.machines.signatures.encoding import VERBATIM_CHARACTERS
from consensus.machines.signatures.signatures import MethodTable


@dataclasses.dataclass
class Letter:
    pages: dict


class Post(MethodMachine):
    @command
    def send(self, letter: Letter): ...


def test_the_call_does_not_depend_on_the_names_that_a_member_has_read():
    table, other = MethodTable(Post), MethodTable(Post)
    other.codec.classes.short_names["Short"] = Letter
    # Reading merges these two keys, so it shows whether the call was encoded again.
    letter = Letter({"\ud83d\ude00": "x" * VERBATIM_CHARACTERS, "\U0001f600": ""})
    calls = {it.prepare_arguments(it.get("send"), {"letter": letter}) for it in (table, other)}
    assert len(calls) == 1
