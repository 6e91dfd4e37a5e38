"""Members exchange only the parts of their reports that the other side is missing."""

import json
from random import Random
from types import SimpleNamespace

import pytest

from consensus.services.reports.exchange import Exchange
from consensus.services.reports.table import REPORTED_HASHES, REQUEST, ReportTable


class Group:
    """Tables and their exchanges, with direct calls in place of a network."""

    def __init__(self, size, methods=1):
        self.leader, self.sent, self.members, self.methods = "0", 0, {}, methods
        self.starts = 0
        for number in range(size):
            self.start(str(number))

    def start(self, name, machines="AB"):
        table = ReportTable(name)
        self.starts += 1
        table.own["version"] = 10**9 + 10**4 * self.starts
        table.own["program"] = {each: {"commands": [*range(self.methods)]} for each in machines}
        engine = SimpleNamespace(
            status=lambda: self,
            scaled_timeout_s=float,
            ask_leader=self.answer,
        )
        self.members[name] = Exchange(engine, table)

    async def answer(self, message, timeout_s):
        table, request = self.members[self.leader].table, REQUEST.decode(message)
        table.receive(request)
        answer = REQUEST.encode(table.message(request["ranks"], request["digests"]))
        self.sent += len(answer)
        return answer

    def add_hash(self, name, index, value="0" * 64):
        own = self.members[name].table.own
        own["hashes"] = [*own["hashes"], (index, {"A": {"rows": value}})][-REPORTED_HASHES:]
        own["version"] += 1

    async def bytes_of_round(self):
        for index in range(2 * REPORTED_HASHES):
            self.sent = 0
            for name, member in self.members.items():
                self.add_hash(name, index)
                await member._ask_leader()
        return self.sent


@pytest.mark.parametrize("size", [3, 30])
async def test_the_cost_of_a_report_depends_on_neither_program_nor_group(size):
    group = Group(size, methods=100)
    sent = await group.bytes_of_round()
    assert sent == await Group(size).bytes_of_round()
    assert sent / (size - 1) < 350 * size, "each follower needs the version of each report"
    table = group.members["0"].table
    assert len({*map(id, table.programs().values())}) == 1
    assert len(table.message()["digests"]) == 1 + REPORTED_HASHES


async def test_one_exchange_delivers_exact_reports_after_restarts_and_elections():
    """Programs differ only in the order of their machines, which selects the default machine."""
    random, group = Random(0), Group(4)
    for step in range(1500):
        name, action = random.choice("0123"), random.random()
        if action < 0.1:
            group.start(name, random.choice(["AB", "BA"]))
        elif action < 0.2:
            group.leader = name
        elif action < 0.6:
            group.add_hash(name, step // 10, random.choice("xy"))
        elif name != group.leader:
            assert await group.members[name]._ask_leader()
            ours, theirs = (group.members[it].table._reports() for it in (name, group.leader))
            assert json.dumps(sorted(ours.items())) == json.dumps(sorted(theirs.items()))
