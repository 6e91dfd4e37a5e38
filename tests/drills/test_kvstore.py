"""Drills for the refusals at kvstore's start. tests/docs follows its manual's procedures."""

import contextlib
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.server.datadir import RESTORE_PART
from tests.certificates import Authority
from tests.interop import require_program
from tests.kvstore.cli.kvctl.running import clean_environment
from tests.kvstore.embed.engines import SHARED_LOG, WRAPPED
from tests.kvstore.mvcc.foreign_files import development_format, other_byte_order
from tests.kvstore.processes import READY, TIMEOUT_S, Processes, assert_one_cluster, https, listed
from tests.kvstore.server.commands import command
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ROOT = Path(__file__).resolve().parents[2]
EXISTING = "--initial-cluster-state=existing"
STORE = "member/db/state.mdb"


@pytest.fixture
def members(tmp_path):
    with contextlib.closing(Processes(tmp_path)) as processes:
        yield processes


def data_of(member):
    return member.directory / f"{member.name}.etcd"


def start(member, cluster, *flags):
    member.flags = f"--initial-cluster={listed(cluster)}", *flags
    member.start(*member.flags)


def found(cluster, *flags):
    for member in cluster:
        start(member, cluster, *flags)
    assert_one_cluster(cluster)
    command(cluster[0], "put", "acknowledged", "kept")


def add(member, others, *flags):
    command(others[0], "member", "add", member.name, f"--peer-urls={member.peer}")
    start(member, [*others, member], EXISTING, *flags)
    member.wait_for(READY)


def save(member):
    snapshot = str(member.directory / "snapshot.db")
    command(member, "snapshot", "save", snapshot)
    return snapshot


def restore(snapshot, cluster, *flags, deletes=True):
    for member in cluster:
        member.kill()
        if deletes:
            shutil.rmtree(data_of(member), ignore_errors=True)
        names = f"--name={member.name}", f"--initial-cluster={listed(cluster)}"
        places = f"--data-dir={data_of(member)}", f"--initial-advertise-peer-urls={member.peer}"
        command(member, "snapshot", "restore", snapshot, *names, *places, *flags)
    for member in cluster:
        start(member, cluster, *flags)


def restart_with_damage(member, file):
    member.kill()
    with (data_of(member) / file).open("r+b") as damaged:
        damaged.write(bytes(4096))
    member.start(*member.flags)


def advised(member, pattern):
    """Wait until the member exits, and return the part of its advice that the pattern selects."""
    member.process.wait(TIMEOUT_S)
    found = re.findall(pattern, member.log)
    assert found, member.log
    return found[-1]


def delete_as_advised(member, pattern):
    shutil.rmtree(member.directory / advised(member, pattern))


def id_of(member, other):
    rows = command(other, "member", "list").stdout.decode().splitlines()
    (row,) = [row for row in rows if member.peer in row]
    return row.partition(",")[0]


def remove(member, other):
    command(other, "member", "remove", id_of(member, other))


def add_with_new_name(member, others):
    """The host keeps its --data-dir, so whatever the repair has left there is still in use."""
    member.name += "2"
    add(member, others, f"--data-dir={member.name.rstrip('2')}.etcd")


def ends_well(cluster):
    assert_one_cluster(cluster)
    for member in cluster:
        assert command(member, "get", "acknowledged").stdout == b"acknowledged\nkept\n"
        command(member, "endpoint", "health")


@pytest.mark.drill("OPERATIONS.md#data-corruption", "refusal: kvstore's identity is damaged")
@pytest.mark.parametrize(
    ("origin", "identity"),
    [("founded", "member"), ("grown", "member/engine"), ("restored", "member")],
)
def test_the_first_member_is_repaired_and_then_replaced(members, origin, identity):
    a, b, c = cluster = members("a", "b", "c")
    found(cluster if origin == "founded" else [a])
    if origin == "grown":
        add(b, [a])
        add(c, [a, b])
    elif origin == "restored":
        restore(save(a), cluster)
    ends_well(cluster)

    restart_with_damage(a, STORE)
    a.wait_for("the store is rebuilt from the other members")
    ends_well(cluster)

    restart_with_damage(a, f"{identity}/identity.json")
    a.wait_for("If the other members run", "remove this member", "add it again")
    remove(a, b)
    delete_as_advised(a, r"delete (\S+) and add")
    add(a, [b, c])
    ends_well(cluster)


@pytest.mark.drill("refusal: No other member has its data", "refusal: a restore was interrupted")
def test_a_lone_member_is_restored(members):
    (a,) = cluster = members("a")
    found(cluster)
    snapshot = save(a)
    restart_with_damage(a, STORE)
    a.wait_for("restore a snapshot", "loses all later writes")
    (data_of(a) / "member").rename(data_of(a) / RESTORE_PART)
    a.start(*a.flags)
    a.wait_for("run `kvctl snapshot restore` again")
    restore(snapshot, cluster, deletes=False)
    ends_well(cluster)


@pytest.mark.drill("refusal: kvstore's directory belongs to another member")
def test_a_lone_member_gets_its_identity_back_and_another_token(members):
    (a,) = cluster = members("a")
    found(cluster)
    identity = data_of(a) / "member/identity.json"
    copy = identity.read_bytes()
    restart_with_damage(a, identity)
    a.wait_for("must restore the file from a copy")
    identity.write_bytes(copy)
    start(a, cluster, "--initial-cluster-token=other")
    a.wait_for("If these are the right data, add --initial-cluster-state existing")
    a.start(*a.flags, EXISTING)
    ends_well(cluster)


@pytest.mark.drill("refusal: This engine repairs no store")
@pytest.mark.parametrize("file", [STORE, "member/identity.json"])
def test_a_store_on_pysyncobj_is_damaged(members, file):
    a, b, _ = cluster = members("a", "b", "c")
    found(cluster, "--engine=pysyncobj")
    restart_with_damage(a, file)
    a.wait_for("save a snapshot from an intact member, and restore it for all members")
    restore(save(b), cluster, "--engine=pysyncobj")
    ends_well(cluster)


def test_a_log_on_pysyncobj_is_damaged(members):
    a, *_ = cluster = members("a", "b", "c")
    found(cluster, "--engine=pysyncobj")
    restart_with_damage(a, "member/engine/term.json")
    advised(a, "Move the data directory aside, and let the member join again")
    data_of(a).rename(a.directory / "aside")
    a.start(*a.flags)
    ends_well(cluster)


def test_a_host_returns_after_its_removal_and_after_each_loss_of_files(members):
    a, *others = cluster = members("a", "b", "c")
    found(cluster)
    data = data_of(a)

    def restart_without(path):
        ends_well(cluster)
        a.kill()
        aside = path.rename(a.directory / f"{a.name}-{path.name}")
        a.start(*a.flags)
        return aside

    remove(a, others[0])
    delete_as_advised(a, r"(\S+) is obsolete")
    add_with_new_name(a, others)

    restart_without(data / "member/engine/wal")
    delete_as_advised(a, r"remove this member from the group, delete (\S+), add it again")
    remove(a, others[0])
    add_with_new_name(a, others)

    restart_without(data / "member/engine/identity.json")
    advised(a, "move the whole data directory away, remove this member")
    data.rename(a.directory / "away")
    remove(a, others[0])
    add_with_new_name(a, others)

    original = restart_without(data)
    delete_as_advised(a, r"different data directory \((\S+)\).* with its original data")
    original.rename(data)
    a.start(*a.flags)
    ends_well(cluster)


def test_a_member_of_an_abandoned_cluster_is_stopped(members):
    a, b = cluster = members("a", "b")
    found(cluster)
    a.kill()
    shutil.rmtree(data_of(a))
    a.start(*a.flags)
    flag = advised(a, r"abandoned group, stop \w+ and start \w+ once with \w+ \((\S+)\)")
    b.kill()
    for flags in ([flag], []):
        a.start(*a.flags, *flags)
        assert_one_cluster([a])


def test_a_lone_member_without_its_log_is_restored(members):
    (a,) = cluster = members("a")
    found(cluster)
    snapshot = save(a)
    a.kill()
    shutil.rmtree(data_of(a) / "member/engine/wal")
    a.start(*a.flags)
    delete_as_advised(a, r"restore (\S+) from a backup")
    restore(snapshot, cluster, deletes=False)
    ends_well(cluster)


@pytest.mark.parametrize("size", [1, 3])
def test_a_host_gets_a_new_name_and_a_new_address(members, size):
    a, *others = cluster = members(*"abc"[:size])
    found(cluster)
    if others:
        command(a, "member", "update", id_of(a, a), f"--peer-urls={a.spare}")
    data = f"--data-dir={data_of(a)}"
    a.name, a.peer = "renamed", a.spare
    start(a, cluster, data, *([EXISTING] if others else []))
    a.name = advised(a, r"call it '(\w+)' in --name and --initial-cluster")
    start(a, cluster, *a.flags[1:])
    ends_well(cluster)
    if not others:
        a.name = "renamed"
        start(a, cluster, data, EXISTING)
        ends_well(cluster)


def test_directories_without_data_are_deleted(members):
    a, b = cluster = members("a", "b")
    (data_of(a) / RESTORE_PART).mkdir(parents=True)
    start(a, [a])
    delete_as_advised(a, r"remove (\S+) to begin without data")
    start(a, [a])
    a.wait_for(READY)
    start(a, cluster)
    delete_as_advised(a, r"data directory (\S+) belongs .* nothing was ever stored there, delete")
    start(a, cluster)
    start(b, cluster)
    assert_one_cluster(cluster)


def test_a_new_member_gets_the_right_settings(members):
    a, b = cluster = members("a", "b")
    found([a])
    start(b, [b], f"--data-dir={data_of(a)}")
    advised(b, "give this one its own --data-dir")
    start(b, [b], EXISTING)
    advised(b, "--initial-cluster must name the running members too")
    start(b, cluster, EXISTING)
    b.wait_for("Is this one added (kvctl member add)?")
    b.kill()
    add(b, [a])
    ends_well(cluster)


def test_a_store_of_another_architecture_is_restored(members):
    (a,) = cluster = members("a")
    found(cluster)
    snapshot = save(a)
    for change in (other_byte_order, development_format):
        a.kill()
        store = data_of(a) / STORE
        store.write_bytes(change(store.read_bytes()))
        a.start(*a.flags)
        advised(a, "Save a snapshot .* and restore it here")
        restore(snapshot, cluster)
        ends_well(cluster)


def kvstore_after(code):
    """Return a command that runs Python code, and then kvstore in the same process."""
    script = str(Path(sys.executable).with_name("kvstore"))
    return (
        sys.executable,
        "-c",
        f"{code}\nimport runpy; runpy.run_path({script!r}, {{}}, '__main__')",
    )


def limited(limit, program):
    return "sh", "-c", f'{limit}; exec "$@"', "-", *program


def test_a_host_gets_disk_space_and_address_space(members):
    (a,) = cluster = members("a")
    usual = a.command
    a.command = limited("ulimit -f 32", usual)
    start(a, cluster)
    advised(a, "Check the disk's free space and the system log, then restart")
    a.command = usual
    found(cluster)
    large = kvstore_after("import mmap; used = mmap.mmap(-1, 24 << 30, mmap.MAP_PRIVATE, prot=0)")
    a.command = limited(f"ulimit -v {32 << 20}", large)
    start(a, cluster)
    needed_mib, ulimit = advised(a, r"needs (\d+) MiB of address space.* raise `(.*?)`")
    a.command = limited(f"{ulimit} {(32 << 20) + (int(needed_mib) << 10)}", large)
    start(a, cluster)
    ends_well(cluster)


def test_the_newer_kvstore_is_started_again(members):
    (a,) = cluster = members("a")
    older = a.command
    a.command = newer = kvstore_after("from kvstore.mvcc import backend; backend.FORMAT += b'0'")
    found(cluster)
    a.command = older
    start(a, cluster)
    advised(a, "Start the newer kvstore that wrote it")
    a.command = newer
    start(a, cluster)
    ends_well(cluster)


def test_a_lone_member_gets_its_file_and_settings_back_and_then_another_directory(members):
    (a,) = cluster = members("a")
    found(cluster)
    start(a, cluster, "--initial-cluster-token=other")
    advised(a, "otherwise check .* --initial-cluster-token")
    lock = data_of(a) / f"{STORE}-lock"
    lock.unlink()
    lock.mkdir()
    start(a, cluster)
    delete_as_advised(a, r"Check that it and (\S+) are files of this user")
    start(a, cluster)
    ends_well(cluster)
    snapshot = save(a)
    restart_with_damage(a, STORE)
    flag = advised(a, r"check the disk, and restore a snapshot into another ([\w-]+)")
    restore(snapshot, cluster, f"{flag}={a.directory / 'another'}", deletes=False)
    ends_well(cluster)


@pytest.mark.parametrize("uses_tls", [False, True])
def test_a_peer_password_gets_its_engine_or_is_replaced_by_tls(members, tmp_path, uses_tls):
    (a,) = cluster = members("a")
    (tmp_path / "password").write_text("the password of these members")
    start(a, cluster, "--peer-password-file=password")
    engine, *flags = advised(a, r"is for (.*?); .* https:// peer URLs and (\S+), (\S+), ([\w-]+)")
    if uses_tls:
        a.peer, authority = https(a.peer), Authority(tmp_path)
        found(cluster, *map("{}={}".format, flags, (*authority.sign("a"), authority.file)))
    else:
        found(cluster, *a.flags[1:], *engine.split())
    ends_well(cluster)


def test_the_engine_is_changed_and_renamed(members, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    (a,) = cluster = members("a")
    found(cluster)
    start(a, cluster, f"--engine={WRAPPED}")
    old, new = advised(a, r"start the members with (--engine \S+), .* FILE (--engine \S+)`")
    start(a, cluster, *old.split())
    restore(save(a), cluster, *new.split())
    ends_well(cluster)
    renamed = WRAPPED.replace("wrapped_native", "renamed_native")
    start(a, cluster, f"--engine={renamed}")
    record = a.directory / advised(a, r"only renamed, correct its name in (\S+)")
    record.write_text(record.read_text().replace(WRAPPED, renamed))
    a.start(*a.flags)
    ends_well(cluster)


@pytest.mark.interop
def test_keys_are_mirrored_to_an_engine_that_cannot_restore(members, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    a, b = members("a", "b")
    found([a])
    start(a, [a], f"--engine={SHARED_LOG}")
    old = advised(a, r"with (--engine \S+), and copy the keys .* `etcdctl make-mirror`")
    start(a, [a], *old.split())
    start(b, [b], f"--engine={SHARED_LOG}")
    a.wait_for(READY)
    b.wait_for(READY)
    words = require_program("etcdctl"), f"--endpoints={a.client}", "make-mirror", b.client
    with subprocess.Popen(words, env=clean_environment({})) as mirror:
        try:
            wait_until_sync(lambda: command(b, "get", "acknowledged").stdout, TIMEOUT_S)
        finally:
            mirror.kill()
    ends_well([b])
