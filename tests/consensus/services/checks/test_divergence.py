"""A member whose state differs stops answering, keeps a copy, and never spreads its state."""

import io
import json
import shutil
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

from consensus import (
    Consistency,
    MethodMachine,
    command,
    context,
    events,
    query,
    with_options,
    write_backup_json,
)
from consensus.cli import main
from consensus.errors import ChangeRefused, ProposalDropped, ReadFailed, StorageError
from consensus.services.checks.divergence import guard
from consensus.services.checks.divergence.record import FILE
from consensus.services.reports.standing import Trust
from consensus.testing import ReplicaGroup
from tests.waiting import wait_until, wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 10
SHORT_S = 0.3
BOXES = {}
"""The size of a box on each member's host, by the ``id`` of its machine."""


def release(label):
    class Stock(MethodMachine, label=label, auto_switch=True):
        def __init__(self):
            self.stock = 0

        @command
        def deliver(self) -> int:
            self.stock += BOXES.get(id(self), 6)  # raftyard: allow
            context.emit(self.stock)
            return self.stock

        @command
        def take(self, count: int) -> int:
            self.stock -= count
            return self.stock

        @command
        def take_later(self) -> None:
            context.schedule(self.take, 1, after=3600)

        @query
        def read(self) -> int:
            return self.stock

    return Stock


Stock = release("1")


class Hosts:
    """A group in which each delivery has a size that depends on the host."""

    def __init__(self, group):
        self.group = group

    def stock(self, name, **options):
        return with_options(self.group.proxy(Stock, member=name), **options)

    def deliver(self, **boxes):
        """Log a delivery that has another size on some members."""
        for name, size in boxes.items():
            BOXES[id(self.group.replicas[name]._machines.machines["Stock"])] = size
        self.stock("a").deliver()
        self.group.settle()
        BOXES.clear()

    def problems(self, name):
        return " ".join(self.group.replicas[name].status().problems)

    def until(self, condition):
        """Let time pass, so that the members compare their states."""
        try:
            wait_until_sync(lambda: condition() or self.group.clock.advance(0.1), WAIT_S)
        except AssertionError:
            raise AssertionError([*map(self.problems, self.group.replicas)]) from None

    def until_reported(self, text, names):
        self.until(lambda: all(text in self.problems(name) for name in names))

    def until_all_read(self, stock):
        def is_repaired():
            return all("state differs" not in self.problems(name) for name in self.group.replicas)

        self.until(is_repaired)
        assert {self.stock(name).read() for name in self.group.replicas} == {stock}

    def copies(self, name):
        """Return the stock in each copy of a member."""
        found = []
        for path in sorted((self.group.directory / name).glob("diverged-*.backup")):
            try:
                write_backup_json(path, text := io.StringIO())
            except StorageError:
                assert not path.exists()  # the member has just deleted it
            else:
                found.append(json.loads(text.getvalue())["machines"]["Stock"]["stock"])
        return found

    def exclude(self, name):
        """Let a member differ twice. It then has 118, and the others have 18."""
        self.deliver(**{name: 12})
        self.until_reported("has kept its state", name)
        self.until_all_read(12)
        self.deliver(**{name: 106})
        self.until_reported("has differed before", name)
        self.until(lambda: len(self.copies(name)) == 2)

    def assert_rejects(self, name, text):
        with pytest.raises(ProposalDropped, match=text):
            self.stock(name, timeout_s=SHORT_S).take(1)
        with pytest.raises(ReadFailed, match=text):
            self.stock(name, timeout_s=SHORT_S).read()
        assert not self.group.replicas[name].health().ready


@pytest.fixture
def start(tmp_path):
    groups = []

    def start(machine=Stock, **options):
        group = ReplicaGroup(machine, ports=True, parent=tmp_path, checking=False, **options)
        groups.append(group.__enter__())
        hosts = Hosts(group)
        hosts.deliver()
        return hosts

    yield start
    for group in groups:
        group.__exit__(AssertionError)  # problems are expected


def test_a_leader_that_differs_is_rebuilt_and_its_copy_is_named_until_it_is_moved(start, tmp_path):
    hosts = start()
    leader = hosts.group.leader()
    hosts.deliver(**{leader: 12})
    hosts.until_reported("has kept its state", leader)
    hosts.until_all_read(12)
    assert hosts.group.leader() != leader
    assert [hosts.copies(name) for name in "abc"] == [[18] * (it == leader) for it in "abc"]
    hosts.group.restart(leader)
    (warning,) = hosts.group.replicas[leader].status().problems
    (path,) = (hosts.group.directory / leader).glob("diverged-*")
    assert warning.code == "state-copy-kept" and str(path) in warning
    path.rename(tmp_path / "moved")
    assert not hosts.problems(leader)


def test_a_member_that_differs_again_stays_out_but_votes(start, tmp_path):
    hosts = start()
    hosts.exclude("c")
    for crash in False, True:
        hosts.group.restart("c", crash=crash)
        hosts.assert_rejects("c", "has differed before")
    with pytest.raises(ReadFailed, match="answers no calls"):
        hosts.stock("c", consistency=Consistency.SERIALIZABLE, timeout_s=SHORT_S).read()
    with pytest.raises(ReadFailed, match="answers no calls"):
        hosts.group.replicas["c"].backup(tmp_path / "backup")
    hosts.group.replicas["c"].backup(tmp_path / "backup", consistency=Consistency.SERIALIZABLE)
    with pytest.raises(ChangeRefused, match="already answers"):
        hosts.group.replicas["c"].choose_state()
    hosts.until(lambda: not hosts.problems("a"))  # a follower needs an exchange for that
    hosts.group.stop("b")
    assert hosts.group.client("c", "a").propose(Stock.encode("take", count=1)).result == 17
    hosts.group.start("b")
    hosts.group.replicas["c"].rebuild()
    hosts.until_all_read(17)
    assert hosts.copies("c") == [18, 118]


def test_a_member_that_cannot_save_its_copy_keeps_its_state(start, monkeypatch):
    """The copy must not take the space that the log needs, because a full disk halts a member."""
    usage = shutil.disk_usage(".")._replace(free=2**20)
    hosts = start(snapshot_entries=3)
    with monkeypatch.context() as full:
        full.setattr(shutil, "disk_usage", lambda _: usage)
        hosts.deliver(c=12)
        hosts.until_reported("cannot save a copy", "c")
        hosts.assert_rejects("c", "needs the remaining 1 MiB")
        hosts.until(lambda: "state differs" not in hosts.problems("a") + hosts.problems("b"))
        hosts.group.stop("c")
        for _ in range(30):  # c now needs a snapshot
            hosts.stock("a").take(0)
        hosts.group.start("c", wait=False)
        hosts.until_reported("cannot save a copy", "c")
        with pytest.raises(ReadFailed):
            hosts.group.replicas["c"].wait_ready(1)
    hosts.until_all_read(12)
    assert hosts.copies("c") == [18]


def test_a_command_in_the_log_gets_no_result_from_a_state_that_differs(start, monkeypatch):
    hosts = start()
    hosts.exclude("c")
    # The command was admitted just before the member has stopped.
    monkeypatch.setattr("consensus.member.member.GroupMember.admits_commands", True)
    with ThreadPoolExecutor(1) as threads:
        taking = threads.submit(hosts.stock("c", timeout_s=WAIT_S).take, 1)
        wait_until_sync(lambda: hosts.stock("a").read() == 17, WAIT_S)
        hosts.group.replicas["c"].rebuild()
        assert taking.result() == 17


def test_a_subscriber_gets_no_events_from_a_state_that_differs(start):
    hosts = start()
    hosts.exclude("c")
    hosts.deliver()
    with pytest.raises(ReadFailed, match="answers no calls"):
        next(events(hosts.stock("c", timeout_s=SHORT_S), after=0))


def test_a_read_that_is_not_confirmed_in_time_still_names_the_difference(start):
    hosts = start()
    hosts.exclude("c")
    hosts.group.stop("a")
    hosts.group.stop("b")
    with pytest.raises(ReadFailed, match="has differed before"):
        hosts.stock("c", timeout_s=SHORT_S).read()


def test_without_a_majority_the_group_stops_until_a_member_is_chosen(start, tmp_path):
    hosts = start()
    hosts.stock("a").take_later()
    hosts.deliver(a=1, b=2, c=3)
    hosts.until_reported("No majority agrees", "abc")
    hosts.until(lambda: all(map(hosts.copies, "abc")))
    hosts.group.restart()
    hosts.group.clock.advance(3600)
    for name, stock in zip("abc", (7, 8, 9), strict=True):
        hosts.assert_rejects(name, "No majority agrees")
        assert hosts.stock(name, consistency=Consistency.SERIALIZABLE).read() == stock
        hosts.group.replicas[name].backup(tmp_path / name)
    client = hosts.group.client()
    endpoints = "--endpoints", hosts.group.client_address("a")
    hosts.until(lambda: "states differ." in CliRunner().invoke(main, ["status", *endpoints]).stdout)
    client.add_member("d", "127.0.0.1:1", learner=True)
    hosts.group.replicas["a"].remove_member("d")
    client.transfer_leadership("a")
    client.choose_state("b")
    client.choose_state("b")
    hosts.until(lambda: hosts.stock("b").read() == 7)  # the timer has waited
    hosts.until_all_read(7)
    assert [hosts.copies(name)[0] for name in "ac"] == [7, 9]
    with pytest.raises(ChangeRefused, match="nothing to choose"):
        client.choose_state("a")
    hosts.group.restore(tmp_path / "c")
    assert not list(hosts.group.directory.glob(f"*/{FILE.name}"))
    assert hosts.stock("a").read() in (8, 9)


def test_the_hash_of_a_missing_voter_makes_a_majority(start):
    hosts = start()
    hosts.group.stop("b")
    hosts.deliver(c=12)
    hosts.until_reported("No majority agrees", "ac")
    hosts.group.start("b")
    hosts.until_all_read(12)
    hosts.until(lambda: [hosts.copies(name) for name in "abc"] == [[], [], [18]])


def test_a_voter_that_was_down_does_not_outvote_the_choice(start):
    hosts = start()
    hosts.group.stop("b")
    hosts.deliver(c=12)
    hosts.until_reported("No majority agrees", "ac")
    hosts.group.stop("a")
    hosts.group.start("b", wait=False)
    hosts.group.replicas["c"].choose_state()
    hosts.group.start("a", wait=False)
    hosts.until_all_read(18)
    assert [set(hosts.copies(name)) for name in "ab"] == [{12}, {12}]


def split_before_the_command_of_b(start, boxes, **options):
    """Return a stopped group in which a report has reached b before the entries that it missed."""
    hosts = start(**options)
    hosts.group.stop("b")
    hosts.deliver(**boxes)
    hosts.until_reported("No majority agrees", "ac")
    hosts.group.stop("a")
    hosts.group.stop("c")
    record = FILE.read(hosts.group.directory / "a", dict)
    FILE.write(hosts.group.directory / "b", {**record, "needs_copy": True, "stopped_index": 0})
    return hosts


def catch_up_after_an_early_copy(hosts, monkeypatch):
    monkeypatch.setattr(guard, "REPLAY_S", 0)
    hosts.group.start("b", wait=False)
    hosts.until(lambda: hosts.copies("b") == [6])
    hosts.group.start("a", wait=False)
    hosts.group.start("c", wait=False)


def test_a_member_that_hears_of_a_split_before_its_command_copies_the_effect(start, monkeypatch):
    monkeypatch.setattr(guard, "REPLAY_S", 10 * WAIT_S)
    hosts = split_before_the_command_of_b(start, {"a": 1, "c": 3})
    hosts.group.start("b", wait=False)
    with pytest.raises(ReadFailed):  # this takes long enough for a copy that does not wait
        hosts.group.replicas["b"].wait_ready(1)
    assert hosts.copies("b") == []
    hosts.group.start("a", wait=False)
    hosts.group.start("c", wait=False)
    hosts.until(lambda: hosts.copies("b"))
    hosts.group.replicas["c"].choose_state()
    hosts.until_all_read(9)
    assert hosts.copies("b") == [12]


def test_an_early_copy_is_replaced_as_soon_as_the_command_arrives(start, monkeypatch):
    """After a choice, a snapshot can replace the state before the member has judged it."""
    hosts = split_before_the_command_of_b(start, {"a": 1, "c": 3})
    catch_up_after_an_early_copy(hosts, monkeypatch)
    hosts.until(lambda: hosts.copies("b") == [12])
    hosts.group.replicas["c"].choose_state()
    hosts.until_all_read(9)
    assert hosts.copies("b") == [12]


def test_a_member_that_is_outvoted_during_its_early_copy_saves_another(start, monkeypatch):
    def open_slowly(self):
        async def save_copy(path, save=self.save_copy):
            await save(path)
            await wait_until(lambda: self._record.trust is Trust.OUTVOTED, 3 * WAIT_S)

        if self._name == "b":
            self.save_copy = save_copy
        open_guard(self)

    hosts = split_before_the_command_of_b(start, {"a": 1, "c": 3})
    open_guard = guard.DivergenceGuard.open
    monkeypatch.setattr(guard.DivergenceGuard, "open", open_slowly)
    catch_up_after_an_early_copy(hosts, monkeypatch)
    hosts.group.replicas["c"].choose_state()
    hosts.until_all_read(9)
    hosts.until(lambda: hosts.copies("b") == [12])


def test_a_member_that_agrees_deletes_its_early_copy(start, monkeypatch):
    hosts = split_before_the_command_of_b(start, {"c": 3}, size=3)
    catch_up_after_an_early_copy(hosts, monkeypatch)
    hosts.until_all_read(12)
    hosts.until(lambda: not hosts.copies("b") and not hosts.problems("b"))


def test_a_choice_is_replaced_only_if_the_chosen_member_is_lost(start, monkeypatch):
    hosts = start()
    hosts.deliver(a=1, b=2, c=3)
    hosts.until_reported("No majority agrees", "abc")
    with monkeypatch.context() as slow:  # a is lost before the others have compared their states
        slow.setattr(guard.DivergenceGuard, "_conclude", lambda _: None)
        hosts.group.replicas["a"].choose_state()
        hosts.until_reported("until it has compared", "bc")
        hosts.until(lambda: hosts.group.leader() == "a")
        with pytest.raises(ChangeRefused, match="already answers from the state of a"):
            hosts.group.replicas["b"].choose_state()
        hosts.group.stop("a")
    monkeypatch.setattr(guard, "HEARD_S", 0)
    hosts.group.replicas["b"].choose_state()
    hosts.group.start("a", wait=False)
    hosts.until_all_read(8)


def test_no_snapshot_turns_a_split_into_a_majority(start, monkeypatch):
    monkeypatch.setattr(guard, "REPLAY_S", 1)  # b's copy waits in vain for the compacted entries
    hosts = start(snapshot_entries=3)
    hosts.group.stop("b")
    for _ in range(30):
        hosts.stock("a").take(0)
    hosts.deliver(c=12)
    hosts.until_reported("No majority agrees", "ac")
    hosts.group.start("b", wait=False)
    with pytest.raises(ReadFailed):
        hosts.group.replicas["b"].wait_ready(2)
    hosts.until_reported("No majority agrees", "abc")
    hosts.until(lambda: hosts.copies("b"))
    hosts.group.replicas["c"].choose_state()
    hosts.until_all_read(18)
    assert hosts.copies("b") == [6]


def test_a_learner_stops_only_itself(start):
    hosts = start(size=1)
    group = hosts.group
    group._thread.run(group._network.listen("d"))
    group.replicas["a"].add_member("d", group._network.address("d"), learner=True)
    group.join("d", join=True, members=group.replicas["a"].members())
    hosts.deliver(d=12)
    hosts.until_reported("has kept its state", "d")
    hosts.until_all_read(12)
    assert not (group.directory / "a" / FILE.name).exists()


@pytest.mark.parametrize("last", ["a", "c"])
def test_a_rolling_restart_never_takes_the_state_that_differs(start, last):
    hosts = start()
    hosts.exclude("c")
    for name in sorted("abc", key=last.__eq__):
        # Only c has applied the whole log, because the others crash.
        hosts.group.restart(name, crash=name != "c", machines=(release("2"),), wait=False)
    hosts.until_reported("was not deployed: c reports differing states", "ab")
    assert {each.report().label for each in hosts.group.replicas.values()} == {"1"}
    hosts.group.restart(machines=(Stock,))
    hosts.group.replicas["c"].rebuild()
    hosts.until_all_read(18)


@pytest.mark.parametrize("chooses_first", [False, True])
def test_a_choice_is_combined_with_a_switch(start, chooses_first):
    hosts = start()
    hosts.deliver(a=1, b=2, c=3)
    hosts.until_reported("No majority agrees", "abc")
    hosts.group.replicas["a"].begin_switch("2")
    if chooses_first:
        hosts.group.replicas["b"].choose_state()
        hosts.until_all_read(8)
    with pytest.raises(ProposalDropped):
        hosts.stock("b", timeout_s=SHORT_S).deliver()
    hosts.group.restart(machines=(release("2"),))
    if not chooses_first:
        hosts.assert_rejects("b", "No majority agrees")
        hosts.group.replicas["b"].choose_state()
    hosts.until_all_read(8)
    assert hosts.stock("a").take(1) == 7
    assert hosts.group.replicas["a"].report().label == "2"


@pytest.mark.parametrize("is_blocked", [False, True])
def test_a_member_with_another_program_copies_its_stored_state(start, is_blocked):
    hosts = start()
    hosts.deliver(a=1, b=2, c=3)
    hosts.group.restart("c", machines=(release("2"),), wait=False)
    if is_blocked:
        hosts.stock("a").take(1)
    hosts.until_reported("No majority agrees", "abc")
    hosts.group.replicas["a"].choose_state()
    hosts.until(lambda: hosts.copies("c") == [9] and "state differs" not in hosts.problems("b"))
    hosts.group.replicas["a"].begin_switch("2")
    hosts.group.restart("a", "b", machines=(release("2"),), wait=False)
    hosts.until_all_read(7 - is_blocked)
    assert hosts.copies("c")[0] == 9


def test_a_member_that_was_upgraded_during_the_choice_copies_its_stored_state(start):
    hosts = start()
    hosts.deliver(a=1, b=2, c=3)
    hosts.group.stop("c")
    hosts.until_reported("No majority agrees", "ab")
    hosts.group.replicas["a"].choose_state()
    hosts.group.start("c", machines=(release("2"),), wait=False)
    hosts.until(lambda: hosts.copies("c") == [9])


def stays_running(hosts, stock):
    """Compare the states several times, and check that every member still answers."""
    for _ in range(4):
        hosts.stock("a").take(0)
        hosts.group.settle()
        index = hosts.group.replicas["a"].status().applied_index
        hosts.until_reported(f"differs between members at index {index}:", "ac")
    assert not list(hosts.group.directory.glob(f"*/{FILE.name}"))
    assert hosts.stock("c").read() == stock


def test_an_attribute_that_no_command_uses_is_only_reported(start):
    class Stock(release("1")):
        def __init__(self):
            super().__init__()
            self.name = f"{socket.gethostname()} {id(self)}"

        @command
        def greet(self, user) -> str:
            return user.name

        @query
        def where(self) -> str:
            return self.name

    hosts = start(Stock)
    stays_running(hosts, 6)
    hosts.deliver(c=12)
    hosts.until_reported("has kept its state", "c")


def test_a_difference_is_only_reported_before_the_activation(start, monkeypatch):
    monkeypatch.setattr("consensus.deployment.versions.activation.NEWEST_RELEASE", (0, 12))
    hosts = start()
    hosts.deliver(c=12)
    stays_running(hosts, 18)


def test_members_with_other_programs_only_report_a_difference(start):
    class Stock(MethodMachine, label="1"):
        def __init__(self):
            self.stock = 0

        @command
        def deliver(self) -> int:
            self.stock += 12

        @command
        def take(self, count: int) -> int:
            self.stock -= count

        @query
        def read(self) -> int:
            return self.stock

    hosts = start()
    hosts.group.restart("c", machines=(Stock,))
    hosts.deliver()
    stays_running(hosts, 18)


def test_copies_do_not_pile_up(start, monkeypatch):
    monkeypatch.setattr(guard, "REPEAT_MS", 0)
    monkeypatch.setattr(guard, "COPIES_MAX", 1)
    start().exclude("c")
