"""A method machine inside a plain one is rejected, or keeps the rules of its old release."""

import json
import subprocess
from pathlib import Path

import pytest

from consensus import ConfigError, Entry, MachineSet, Node, Replay, Replica
from consensus.engines.local import LocalEngine, LocalLog
from consensus.engines.native import NativeEngine
from consensus.runtime.releases import NEWEST_RELEASE
from tests.interop import free_ports
from tests.upgrade import wrapped_program
from tests.upgrade.wrapped_program import Orders

SAMPLE = Path(__file__).parents[1] / "stored" / "wrapped-1.tar.xz"
PLACE, READ = Orders.encode("place"), Orders.encode("read")


@pytest.fixture(params=["0.8", "0.12"])
def release(request, tmp_path):
    """Unpack the sample, and return the release whose data are to be opened."""
    subprocess.run(["tar", "xf", SAMPLE], cwd=tmp_path, check=True)
    return request.param


def declaring(release):
    class Wrapper(wrapped_program.Wrapper):
        wrapped_release = release

    return Wrapper()


def members():
    return {"a": f"127.0.0.1:{free_ports(1)[0]}"}


@pytest.mark.drill("refusal: contains the MethodMachine")
async def test_old_data_keep_their_results_once_their_release_is_declared(release, tmp_path):
    directory = tmp_path / release / "data"
    results = json.loads((tmp_path / release / "results.json").read_text())
    with pytest.raises(ConfigError, match=r"contains the MethodMachine Orders.*wrapped_release ="):
        Node(wrapped_program.Wrapper(), NativeEngine("a", members(), directory))
    for _ in range(2):  # the second startup also replays a command of this release
        async with Node(declaring(release), NativeEngine("a", members(), directory)) as node:
            assert await node.query(READ, timeout_s=30) == results
            results.append((await node.propose(PLACE)).result)
            assert results[-1][1] == results[0][1]
            assert not node.status().problems


@pytest.mark.slow_variants
def test_a_restored_group_keeps_the_rules_until_the_wrapper_is_removed(release, tmp_path):
    class Unwrapped(Orders, renamed_from="Wrapper"):
        pass

    results = json.loads((tmp_path / release / "results.json").read_text())
    with Replay(declaring(release), tmp_path / release / "data", uncommitted=True) as replay:
        replay.save(backup := tmp_path / "backup")
    replica = Replica("a", members(), tmp_path / "wrapped", restore=backup)
    wrapped = replica.replicate(declaring(release))
    with replica:
        assert wrapped.query(READ) == results
        assert wrapped.propose(PLACE).result[1] == results[0][1]
    replica = Replica("a", members(), tmp_path / "unwrapped", restore=backup)
    orders = replica.replicate(Unwrapped())
    with replica:
        assert orders.read() == results
        assert orders.place()[1] == list(NEWEST_RELEASE)


async def test_a_member_without_data_applies_the_log_like_the_others():
    log = LocalLog()
    async with Node(declaring("0.8"), LocalEngine("a", log)) as first:
        placed = (await first.propose(PLACE)).result
        async with Node(declaring("0.8"), LocalEngine("b", log)) as late:
            assert await late.query(READ) == [placed]
    assert placed[1] == [0, 8]


@pytest.mark.parametrize(
    "inner",
    [
        Orders,
        lambda: {"eu": [Orders()]},
        lambda: MachineSet(orders=Orders()),
        wrapped_program.Wrapper,
    ],
)
def test_a_new_group_is_rejected_before_it_has_a_directory(inner, tmp_path):
    machine = wrapped_program.Wrapper()
    machine.inner = inner()
    machine.cycle = [machine]
    with pytest.raises(ConfigError, match="Replicate Orders directly"):
        Node(machine, NativeEngine("a", members(), tmp_path / "a"))
    with pytest.raises(ConfigError, match="Replicate Orders directly"):
        MachineSet(shop=machine)
    assert not (tmp_path / "a").exists()


@pytest.mark.parametrize("declared", [0.8, "8", "0.13", ""])
def test_a_declaration_must_name_an_old_release(declared):
    with pytest.raises(ConfigError, match=r'as a string from "0\.1" to "0\.12"'):
        Node(declaring(declared), LocalEngine())


@pytest.mark.parametrize("in_set", [False, True])
@pytest.mark.parametrize(
    "apply",
    [
        lambda entry: Orders().apply(entry),
        lambda entry: MachineSet(orders=Orders()).apply(entry),
        lambda entry: Orders().place(),
    ],
    ids=["logged", "inner set", "direct"],
)
async def test_a_machine_that_a_command_creates_keeps_the_rules_of_0_12(apply, in_set):
    class Late(wrapped_program.Wrapper):
        def __init__(self):
            pass

        def apply(self, entry):
            return apply(entry)

    async with Node(MachineSet(late=Late()) if in_set else Late(), LocalEngine()) as node:
        assert (await node.propose(PLACE)).result[1] == [0, 12]
    assert Orders().apply(Entry(1, 1, 1, PLACE))[1] == list(NEWEST_RELEASE)
