"""A member joins while the group waits in a vote."""

import pytest

from consensus.services.failures import voter
from consensus.services.failures.service import FailureService
from tests.consensus.services.failures.machines import WEAK, Shelf
from tests.waiting import wait_until_sync


@pytest.mark.slow
def test_a_joining_member_votes_once_and_names_the_pause(members, monkeypatch):
    questions, answer = [], FailureService.answer

    async def counting(self, request):
        questions.append(request)
        return await answer(self, request)

    monkeypatch.setattr(FailureService, "answer", counting)
    monkeypatch.setattr(voter, "ASK_INTERVAL_S", 0.05)
    group = members(Shelf, ports=True)
    group.proxies["a"].add("before")
    group.stop("c")
    WEAK.update(a=1, b=1, c=1)
    index = group.send("a", "add_many", 3)
    group.wait_paused(index, "c may have applied it")
    group["a"].remove_member("c")
    group.join("d", through="a")

    def votes():
        return [each for each in questions if each]

    reason = f"the leader is paused at index {index}"
    wait_until_sync(lambda: reason in " ".join(group["d"].status().problems) and votes(), 60)
    asked = len(questions)
    wait_until_sync(lambda: len(questions) >= asked + 15, 60)
    assert len(votes()) == 1
    group["a"].skip_entry(index)
    assert group.states() == [["before", 0]] * 3
