"""The model checker visits all states, and finds known bugs and no others."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from chaos.cli import main
from chaos.sim.modelcheck.canonical import canonical, clone
from chaos.sim.modelcheck.member import start
from chaos.sim.modelcheck.search import SCOPES, Scope, Search
from consensus.raft.core import Core
from consensus.raft.messages import SnapshotMeta
from consensus.raft.ready import HardState
from tests.chaos.sim.cores import THREE, log_entries
from tests.consensus.raft.mutants import MUTANTS

STATES = 1_500
STATES_WITH_BUG = 40_000


@pytest.mark.slow_variants
@pytest.mark.parametrize("scope", SCOPES, ids=lambda scope: scope.name)
def test_no_violation_in_a_sample_of_each_scope(scope: Scope) -> None:
    found = Search(scope).run(STATES)
    assert found.violation == "" and found.states >= STATES
    assert found.depth >= 10


def test_tiny_scope_is_searched_completely() -> None:
    found = Search(Scope(name="one", ticks=1)).run(STATES)
    assert (found.states, found.complete) == (2, True)
    # An election without faults: votes arrive or not, in any order.
    found = Search(Scope(name="election", pre_vote=False, terms=1, ticks=2)).run(STATES)
    assert found.complete and found.violation == ""
    again = Search(Scope(name="election", pre_vote=False, terms=1, ticks=2)).run(STATES)
    assert (again.states, again.transitions) == (found.states, found.transitions)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mutant", "scope", "text"),
    [
        ("acknowledges entries before they are synced", "replication", "not on its disk"),
        ("sends a vote before it is on disk", "votes", "its disk has"),
        ("truncates on a matching append", "replication", "is committed and on"),
        ("votes twice in a term", "votes", "votes for|voted in term|election safety"),
        ("a vote alone is not synced", "votes", "its disk has"),
        ("a read ignores the early commit index", "forwarding", "stale read"),
        ("early commit before the leader has synced", "syncs", "is committed and on"),
        ("the leader counts its own unsynced log", "syncs", "is committed and on"),
        ("a finished sync counts for later writes", "syncs", "not on its disk"),
        ("applies beyond what it has synced", "syncs", "not on its disk"),
    ],
)
def test_known_bug_is_found_with_its_path(mutant: str, scope: str, text: str) -> None:
    (chosen,) = [each for each in MUTANTS if each.name == mutant]
    (chosen_scope,) = [each for each in SCOPES if each.name == scope]
    with pytest.MonkeyPatch.context() as patch:
        chosen.apply(patch)
        found = Search(chosen_scope).run(STATES_WITH_BUG)
    assert found.violation and found.path
    with pytest.raises(AssertionError, match=text):
        raise AssertionError(found.violation)


def test_clone_of_a_core_is_equal_and_independent() -> None:
    disk = (HardState(2, "n2", 1), tuple(log_entries((1, 1, 2))))
    core = start("n1", SnapshotMeta(0, 0, THREE), disk, pre_vote=True).core
    copy = clone(core)
    assert isinstance(copy, Core) and canonical(copy) == canonical(core)
    copy.truncate(2)
    assert core.log.last_index == 3
    assert canonical(copy) != canonical(core)


def test_canonical_form_ignores_order_and_identity() -> None:
    assert canonical({"b": 1, "a": [2]}) == canonical({"a": [2], "b": 1})
    assert canonical({3, 1, 2}) == canonical({2, 1, 3})
    assert canonical([1, 2]) != canonical([2, 1])


def test_command_prints_the_number_of_states() -> None:
    result = CliRunner().invoke(
        main, ["explore", "--states", "400", "--jobs", "1", "--scope", "votes"]
    )
    assert result.exit_code == 0, result.output
    assert "votes: " in result.output and "verdict ok" in result.output


def test_command_prints_the_path_to_a_violation() -> None:
    (chosen,) = [each for each in MUTANTS if each.name == "sends a vote before it is on disk"]
    arguments = ["explore", "--states", "4000", "--jobs", "1", "--scope", "votes"]
    with pytest.MonkeyPatch.context() as patch:
        chosen.apply(patch)
        result = CliRunner().invoke(main, arguments)
        document = json.loads(CliRunner().invoke(main, [*arguments, "--json"]).output)
    assert result.exit_code == 1 and "verdict violated" in result.output
    assert "violated: " in result.output and "  1 n" in result.output
    assert document["verdict"] == "violated" and document["scopes"][0]["path"]
