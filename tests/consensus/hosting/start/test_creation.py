"""``Replica.create`` and ``Replica.open``: a directory knows its member."""

import asyncio
import contextlib
import errno
import inspect
import itertools
import os
import shutil
import socket
from pathlib import Path

import pytest

from consensus import (
    ConfigError,
    ConsensusError,
    IncompatibleProgram,
    Replica,
    StorageError,
    check_release,
)
from consensus.engines.native.options import MemberOptions
from consensus.hosting.replica_options import ReplicaOptions
from consensus.hosting.start import joining
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import WIRE_VERSION
from consensus.transport.handshake import answer_hello
from consensus.transport.listening import listen_error
from statemachines import Counter
from tests.consensus.hosting.hosts import SECRET, TIMING
from tests.consensus.hosting.start.product import TIMEOUT_S
from tests.consensus.hosting.start.product import product as product
from tests.consensus.served import Notes
from tests.consensus.transport.parties import party
from tests.waiting import wait_until_sync


@pytest.fixture
def backup(product, tmp_path):
    product.install("a")
    product["a"].backup(tmp_path / "notes.backup")
    product.stop()
    return tmp_path / "notes.backup"


def test_a_founder_keeps_its_name_and_data(product):
    name = product.create("a").name
    assert product.create("a").name == name != product.create("b").name
    product.start("a").add("first")
    for _ in "while it runs", "after its stop":
        with pytest.raises(StorageError, match=f"already has the member {name}"):
            product.create("a")
        product.stop()
    assert product.start("a", secret=SECRET).all() == ["first"]
    assert product["a"].members() == {name: product.at["a"]}
    assert not (product.home / "a" / "creation.json").exists()


def test_an_unmounted_volume_founds_no_group(product):
    directory = product.home / "a"
    with pytest.raises(StorageError, match="has no member"):
        Replica.open(directory)
    assert not directory.exists()
    replica = product.create("a")
    replica.replicate(Notes())
    shutil.rmtree(directory)
    directory.mkdir()
    for call in replica.start, lambda: Replica.open(directory):
        with pytest.raises(StorageError, match="has no member"):
            call()
    assert not any(directory.iterdir())


@pytest.mark.parametrize("lost", ["identity.json", "wal"])
def test_a_damaged_directory_is_neither_replaced_nor_a_new_group(product, lost):
    product.install("a")
    product.stop()
    (product.home / "a" / lost).rename(product.home / lost)
    with pytest.raises(StorageError, match="is missing"):
        product.start("a")
    with pytest.raises(StorageError, match="move the directory away"):
        product.create("a")


def test_a_wrong_join_is_corrected_by_another_creation(product, monkeypatch):
    product.install("a")
    product.create("b", join=product.at["x"])
    advice = "cannot join.* repeat Replica.create"
    with monkeypatch.context() as patch, pytest.raises(ConfigError, match=advice):
        patch.setattr(joining, "FIND_TIMEOUT_S", 0)
        product.start("b")
    outdated = Replica.open(product.home / "b")
    product.create("b", join=product.at["a"])
    with pytest.raises(StorageError, match="now has the member"):
        outdated.start()
    assert product.start("b").all() == ["first"]


def test_a_taken_address_is_corrected_by_another_creation(product):
    host, port = product.at["b"].split(":")
    product.create("b")
    with socket.create_server((host, int(port))):
        with pytest.raises(ConfigError, match="cannot listen") as raised:
            product.start("b")
        assert "Replica.create" not in str(raised.value), "another process is the usual cause"
        product.at["b"] = product.at["x"]
        product.create("b")
        product.start("b").add("first")
    product.stop("b")
    host, port = product.at["b"].split(":")
    with socket.create_server((host, int(port))), pytest.raises(ConfigError) as raised:
        product.start("b")
    assert "Replica.create" not in str(raised.value), "the directory has a member now"


def test_a_host_that_has_lost_its_address_is_told_how_to_move():
    error = listen_error("127.0.0.1:1", OSError(errno.EADDRNOTAVAIL, "not available"))
    assert "address= of Replica.open" in str(error)


def test_a_move_of_an_unknown_name_is_reported(product, caplog):
    product.install("a")
    product.stop()
    product.start("a", members={product.at["b"]: product.at["x"]})
    (warning,) = [text for text in caplog.messages if "unknown names" in text]
    assert product.at["b"] in warning
    assert product["a"].name in warning


def test_a_successor_does_not_ask_for_the_removal_of_the_lost_member():
    successor = party("new", 1)
    hello = wire.Hello(version=WIRE_VERSION, cluster="c", sender="b", receiver="lost")
    envelope = wire.Envelope(hello=hello)
    refusal = answer_hello(successor.transport._config, successor, envelope, "0.8").refusal
    assert "replaces lost by itself" in refusal
    assert "remove that member" not in refusal


def test_a_restore_needs_its_backup_only_during_the_call(product, backup, caplog):
    caplog.set_level("INFO", "consensus")
    with pytest.raises(StorageError):
        product.create("b", restore=backup.with_name("missing"))
    product.create("b", join=product.at["x"])
    product.create("b", restore=backup)
    assert "restored a backup" in caplog.text
    backup.unlink()
    with pytest.raises(StorageError, match="already has the member"):
        product.create("b")
    assert product.start("b").all() == ["first"]


def test_a_backup_is_checked_against_a_list_of_machines(backup):
    assert check_release([Notes(), Counter()], backup) == []
    with pytest.raises(IncompatibleProgram, match="Notes"):
        check_release([Counter()], backup)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"join": "a"}, "is not an address"),
        ({"join": True}, "is not an address"),
        ({"join": ""}, "is not an address"),
        ({"restore": ""}, "restore= is empty"),
        ({"join": "127.0.0.1:1"}, "is this member"),
        ({"join": "127.0.0.1:2", "restore": "x"}, "use one"),
        ({"replace_lost": True}, "needs the address of a running member"),
        ({"bootstrap": False}, "remove bootstrap="),
        ({"secrte": SECRET}, "no option 'secrte'"),
    ],
)
def test_a_wrong_argument_creates_nothing(tmp_path, arguments, message):
    with pytest.raises(ConfigError, match=message):
        Replica.create(tmp_path / "a", "127.0.0.1:1", **arguments)
    assert not (tmp_path / "a").exists()


@pytest.mark.parametrize("name", ["join", "restore", "bootstrap", "replace_lost", "engine"])
def test_open_refuses_what_the_directory_decides(product, name):
    product.create("a")
    with pytest.raises(ConfigError, match=f"remove {name}="):
        product.start("a", **{name: True})


def test_the_options_are_those_of_the_constructor():
    own = ReplicaOptions.__optional_keys__ - MemberOptions.__optional_keys__
    decided = {"name", "members", "directory", "join", "replace_lost", "restore", "engine"}
    assert own == inspect.signature(Replica).parameters.keys() - decided - {"engine_options"}


@pytest.mark.slow
def test_members_move_and_keep_their_new_addresses(product):
    product.install("abc")
    names = {node: product[node].name for node in "abc"}
    product.stop("a")
    product.start("a", address=product.at["x"])
    wait_until_sync(lambda: product["b"].members()[names["a"]] == product.at["x"], TIMEOUT_S)
    product.stop()
    moved = {names["b"]: product.at["y"], names["c"]: product.at["z"]}
    for node in "abc":
        product.start(node, members=moved)
    expected = {names["a"]: product.at["x"], **moved}
    wait_until_sync(lambda: product["a"].members() == expected, TIMEOUT_S)
    product.stop()
    product.start("b")
    assert product.start("c").all() == ["first"]


@pytest.mark.slow
def test_a_lost_host_is_replaced_and_a_lost_majority_is_recovered(product, caplog):
    product.install("abc")
    lost = product["a"].name
    product.stop("a")
    shutil.rmtree(product.home / "a")
    product.create("a", join=product.at["b"])
    with pytest.raises(ConfigError, match=r"replace_lost=True.* repeat Replica\.create"):
        product.start("a")
    product.create("a", join=product.at["b"], replace_lost=True)
    product.start("a")
    product.stop("a")  # the next start still replaces
    product.start("a")
    product["a"].wait_ready(TIMEOUT_S)
    assert lost not in product.voters("a")
    assert len(product.voters("a")) == 3
    assert f"{product['a'].name} has a wrong address" not in caplog.text
    product.stop()
    assert product.start("a", force_new_cluster=True).add("second") == 2
    product.stop()
    assert product.start("a").all() == ["first", "second"]


@pytest.mark.slow
def test_a_join_of_the_constructor_is_completed(product, monkeypatch):
    async def wait_for_ever(*_):
        await asyncio.Event().wait()

    product.install("a")
    replica = Replica(product.at["b"], (), product.home / "b", join=product.at["a"], **TIMING)
    replica.replicate(Notes())
    with monkeypatch.context() as patch:
        patch.setattr(joining, "join", wait_for_ever)
        replica.start()
        replica.stop()
    product.start("b")
    product["b"].wait_ready(TIMEOUT_S)
    assert product.at["b"] in product.voters("a")


class Crash:
    """Lets a directory's renames and deletions fail after so many, as if its process had ended."""

    def __init__(self, patch, directory, steps):
        self.has_occurred = False
        self._directory, self._steps = directory, steps
        for name in "replace", "unlink":
            patch.setattr(os, name, self._counted(getattr(os, name)))

    def _counted(self, function):
        def call(path, *arguments, **options):
            if self._directory in Path(path).parents and os.path.lexists(path):
                self._steps -= 1
                if self._steps < 0:
                    self.has_occurred = True
                    raise OSError("the process has ended")
            return function(path, *arguments, **options)

        return call


@pytest.mark.slow
@pytest.mark.parametrize("way", ["found", "join", "restore"])
def test_after_a_crash_at_each_step_a_directory_is_opened_or_created_again(
    product, backup, monkeypatch, way
):
    directory, outcomes = product.home / "b", set()
    arguments = {"found": {}, "join": {"join": product.at["a"]}, "restore": {"restore": backup}}
    product.start("a")
    for steps in itertools.count():
        with monkeypatch.context() as patch:
            crash = Crash(patch, directory, steps)
            with contextlib.suppress(ConsensusError):
                product.create("b", **arguments[way])
                product.start("b")
                wait_until_sync(
                    lambda crash=crash: crash.has_occurred or product["b"].health().ready, TIMEOUT_S
                )
            if "b" in product:
                product.stop("b")
        try:
            Replica.open(directory)
            outcomes.add("opened")
        except StorageError:
            product.create("b", **arguments[way])
            outcomes.add("created again")
        notes = product.start("b")
        product["b"].wait_ready(TIMEOUT_S)
        assert notes.all() == ([] if way == "found" else ["first"]), steps
        assert len(product.voters("b")) == len(product["b"].members()) == 1 + (way == "join")
        assert not (directory / "creation.json").exists()
        if way == "join":
            product["a"].remove_member(product["b"].name)
        product.stop("b")
        shutil.rmtree(directory)
        if not crash.has_occurred:
            break
    assert outcomes == {"opened", "created again"}
