"""A repair runs no command with another program than the group did, unless it is asked to."""

import pytest

from consensus import ConfigError, LogFilter, MethodMachine, Replay, command, query, read_log
from statemachines.sqlite import SqliteMachine
from tests.consensus.backup.conftest import run
from tests.consensus.deployment.switch.programs import TABLE, in_memory, on_disk


class Shop(MethodMachine):
    PRICE = 1

    def __init__(self):
        self.sales = []

    @command
    def sell(self):
        self.sales.append(self.PRICE)

    @query
    def prices(self):
        return self.sales


class NewShop(Shop, renamed_from="Shop"):
    PRICE = 2


class SqlShop(SqliteMachine):
    PRICE = 1
    migrations = (TABLE,)

    @command
    def sell(self):
        self.db.execute("INSERT INTO sales (price) VALUES (?)", [self.PRICE])

    @query
    def prices(self):
        return [row[0] for row in self.db.execute("SELECT price FROM sales ORDER BY id")]


class NewSqlShop(SqlShop, renamed_from="SqlShop"):
    PRICE = 2


def sales_in(directory):
    return [entry.index for entry in read_log(directory, LogFilter(command="sell", kind="call"))]


def prices_of(program, directory, **options):
    with Replay(program(), directory, **options) as replay:
        return replay.machine.prices()


def sell_twice_with_each(member, *programs):
    for program in programs:
        replica, shop = member(program())
        with replica:
            shop.sell()
            shop.sell()


def assert_repair_in_two_steps(old, new, directory, backup):
    first, second, *_ = sales_in(directory)
    for program in (old, new):
        with pytest.raises(ConfigError, match="--from-backup"):
            Replay(program(), directory, skip=[first])
    with Replay(old(), directory, index=second, skip=[first]) as replay:
        replay.save(backup)
    assert prices_of(new, directory, backup=backup, index=replay.last_index) == [1, 2, 2]


def test_a_repair_begins_at_the_last_change(member, tmp_path, caplog):
    sell_twice_with_each(member, Shop, NewShop, NewShop)
    directory = tmp_path / "a"
    assert prices_of(NewShop, directory, skip=sales_in(directory)[-1:]) == [1, 1, 2, 2, 2]
    assert "program has run" not in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("programs", [(Shop, NewShop), (SqlShop, NewSqlShop)])
def test_a_change_without_a_label_is_not_crossed(member, tmp_path, programs):
    sell_twice_with_each(member, *programs)
    assert_repair_in_two_steps(*programs, tmp_path / "a", tmp_path / "backup")


@pytest.mark.slow
@pytest.mark.parametrize("program", [in_memory, on_disk])
def test_a_switch_is_not_crossed_also_if_the_member_has_missed_it(replica_group, tmp_path, program):
    old = program("v1", 1)
    new = program("v2", 2)
    group = replica_group(old)
    group.proxy(old).sell()
    group.settle()
    directories = [group._directory / name for name in "abc"]
    group.stop("c")
    group.proxy(old).sell()
    group.replicas["a"].begin_switch("v2")
    group.stop("a", "b")
    group.start("a", "b", machines=(new,))
    group.proxy(new).sell()
    group.start("c", machines=(new,))
    group.settle()
    group.proxy(new).sell()
    group.settle()
    group.stop()
    assert_repair_in_two_steps(old, new, directories[0], tmp_path / "backup")
    wrong = sales_in(directories[0])[-1:]
    assert prices_of(new, directories[2], skip=wrong) == [1, 1, 2]
    if program is in_memory:
        assert prices_of(new, directories[0], skip=wrong) == [1, 1, 2]
    else:
        with pytest.raises(ConfigError, match="--from-backup"):
            Replay(new(), directories[0], skip=wrong)


@pytest.mark.slow
def test_a_change_is_crossed_on_request_with_a_warning(member, tmp_path, caplog):
    sell_twice_with_each(member, Shop, NewShop)
    directory = tmp_path / "a"
    state = ("state", "--data-dir", directory, "--machine", f"{__name__}:NewShop")
    assert prices_of(NewShop, directory, rerun_from=1) == [2, 2, 2, 2]
    with Replay(NewShop(), directory, index=0) as replay:
        assert len(list(replay)) == replay.last_index
    assert caplog.text.count("another program has run") == 2
    assert "--rerun-from 3" in run(*state, "--index", 3, code=1).output


@pytest.mark.slow
def test_a_directory_without_a_record_warns_and_notices_the_next_change(member, tmp_path, caplog):
    sell_twice_with_each(member, Shop)
    directory = tmp_path / "a"
    (directory / "programs.json").unlink()
    assert prices_of(Shop, directory, skip=sales_in(directory)[:1]) == [1]
    assert "does not record" in caplog.text
    sell_twice_with_each(member, NewShop)
    assert prices_of(NewShop, directory, skip=sales_in(directory)[-1:]) == [1, 1, 2]
