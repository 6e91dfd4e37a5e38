"""The attempts of a command."""

from types import SimpleNamespace

import pytest

from consensus import NotLeader, OutcomeUnknown, proxy
from tests.consensus.calls.ledger import Ledger


async def test_the_error_of_a_later_attempt_names_the_timeout_of_the_call():
    errors = [NotLeader(None), OutcomeUnknown("not applied here within 0.01 s")]

    async def propose(command, timeout_s):
        raise errors.pop(0)

    with pytest.raises(OutcomeUnknown, match=r"within 0\.01 s .* the timeout is 60 s"):
        await proxy(SimpleNamespace(propose=propose), Ledger, timeout_s=60).book.aio("a")
