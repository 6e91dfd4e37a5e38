"""Tests a cluster with PyPI's etcd3 (grpcio), and checks every response.

python story.py HOST:PORT,HOST:PORT,HOST:PORT [--cacert FILE] [--servers ADDRESS]

With --servers (see ../servers.py) it also kills and restarts members.
"""

import argparse
import io
import subprocess
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path

import etcd3
import grpc
from etcd3 import etcdrpc

parser = argparse.ArgumentParser()
parser.add_argument("hosts", type=lambda text: text.split(","))
parser.add_argument("--cacert")
parser.add_argument("--servers")
arguments = parser.parse_args()


def connect(host=arguments.hosts[0], **more):
    name, port = host.split(":")
    return etcd3.client(name, int(port), ca_cert=arguments.cacert, **{"timeout": 10, **more})


def login(name, password):
    one = connect(user=name, password=password)
    if not arguments.cacert:
        one.call_credentials = (
            None  # grpcio sends these over TLS only; the metadata have the token too
        )
    return one


client = connect()
txn = client.transactions


def same(came, expected):
    assert came == expected, f"expected {expected!r}, came {came!r}"


def refused(call, why):
    """Check that ``call`` fails with ``why`` in the error or in the gRPC status that caused it."""
    try:
        call()
    except (grpc.RpcError, etcd3.exceptions.Etcd3Exception) as error:
        seen = f"{error!r} {error.__context__!r}"
        assert why in seen, f"expected {why!r}, came {seen}"
    else:
        raise AssertionError(f"expected {why!r}, came success")


def texts(answers):
    return [f"{kv.key.decode()}={value.decode()}" for value, kv in answers]


def events(iterator, count):
    """Return the next ``count`` events as text."""
    kinds = {etcd3.events.PutEvent: "put", etcd3.events.DeleteEvent: "delete"}
    return [
        f"{kinds[type(event)]} {event.key.decode()}={event.value.decode()}"
        f"<{event.prev_value.decode()}"
        for event in islice(iterator, count)
    ]


def put_and_get():
    client.put("a/1", "one")
    same(client.put("a/1", "uno", prev_kv=True).prev_kv.value, b"one")
    value, kv = client.get("a/1")
    same((value, kv.version, kv.mod_revision - kv.create_revision), (b"uno", 2, 1))
    same(client.get("a/none"), (None, None))
    same(client.put_if_not_exists("a/1", "x"), False)
    same(client.replace("a/1", "uno", "eins"), True)
    refused(lambda: client.put("", "x"), "etcdserver: key is not provided")


def ranges():
    for n in (2, 3, 4):
        client.put(f"a/{n}", str(9 - n))
    same(texts(client.get_prefix("a/", sort_order="descend"))[:2], ["a/4=5", "a/3=6"])
    same(texts(client.get_prefix("a/", sort_order="ascend", sort_target="value"))[0], "a/4=5")
    same(texts(client.get_range("a/2", "a/4", keys_only=True)), ["a/2=", "a/3="])
    request = etcdrpc.RangeRequest(key=b"a/", range_end=b"a0", limit=1)
    answer = client.kvstub.Range(request, 10)
    same((len(answer.kvs), answer.more, answer.count), (1, True, 4))
    same(client.delete("a/4", prev_kv=True, return_response=True).prev_kvs[0].value, b"5")
    same(client.delete_prefix("a/").deleted, 3)


def transactions():
    client.put("t", "1")
    inner = txn.txn([txn.value("t") == "1"], [txn.put("t", "3")], [txn.get("t")])
    done, _ = client.transaction([txn.value("t") == "1"], [txn.put("t", "2")], [txn.get("t")])
    same(done, True)
    done, answers = client.transaction([txn.version("t") > 0, txn.create("none") == 0], [inner], [])
    same((done, answers[0].response_txn.succeeded), (True, False))
    same(answers[0].response_txn.responses[0].response_range.kvs[0].value, b"2")
    twice = [txn.put("t", "1"), txn.put("t", "2")]
    refused(lambda: client.transaction([], twice, []), "duplicate key given in txn request")


def leases():
    lease = client.lease(2)
    client.put("l/1", "x", lease=lease)
    for _ in range(5):
        time.sleep(0.8)
        same([answer.TTL for answer in lease.refresh()], [2])
    same((lease.granted_ttl, list(lease.keys)), (2, [b"l/1"]))
    ids = [one.ID for one in client.leasestub.LeaseLeases(etcdrpc.LeaseLeasesRequest(), 10).leases]
    assert lease.id in ids, f"{lease.id} is not in {ids}"
    lease.revoke()
    same((client.get("l/1"), lease.remaining_ttl), ((None, None), -1))
    refused(lease.revoke, "requested lease not found")
    brief = client.lease(1, 4711)
    refused(lambda: client.lease(1, 4711), "lease already exists")
    client.put("l/2", "x", lease=brief)
    iterator, cancel = client.watch("l/2")
    same(events(iterator, 1), ["delete l/2=<"])
    cancel()


def watches():
    client.put("w/1", "0")
    iterator, cancel = client.watch_prefix("w/", prev_kv=True)
    start = client.put("w/1", "1").header.revision
    client.delete("w/1")
    same(events(iterator, 2), ["put w/1=1<0", "delete w/1=<1"])
    cancel()
    same(events(iterator, 1), [])
    iterator, cancel = client.watch(
        "w/1", start_revision=start
    )  # its filters raise an AttributeError
    same(events(iterator, 2), ["put w/1=1<", "delete w/1=<"])
    cancel()


def many_watches():
    all_watches = [client.watch(f"m/{n}") for n in range(100)]
    for n, (iterator, cancel) in enumerate(all_watches):
        client.put(f"m/{n}", "x")
        same(events(iterator, 1), [f"put m/{n}=x<"])
        cancel()


def compaction():
    client.put("c", "1")
    last = client.put("c", "2").header.revision
    client.compact(last, physical=True)
    refused(lambda: client.compact(last), "required revision has been compacted")
    iterator, _ = client.watch("c", start_revision=last - 1)
    try:
        events(iterator, 1)
    except etcd3.exceptions.RevisionCompactedError as error:
        same(error.compacted_revision, last)
    else:
        raise AssertionError("expected RevisionCompactedError, came nothing")


def locks():
    with client.lock("one", ttl=5) as lock:
        same(lock.is_acquired(), True)  # to wait for a held one raises a TypeError in the library
        same(lock.refresh()[0].TTL, 5)
    same(lock.is_acquired(), False)


def maintenance():
    scheme = "https" if arguments.cacert else "http"
    members = list(client.members)
    same(
        {member.client_urls[0] for member in members},
        {f"{scheme}://{host}" for host in arguments.hosts},
    )
    status = client.status()
    assert status.leader.id in [member.id for member in members], "the leader is no member"
    assert status.version.startswith("3.") and status.db_size > 0, status.version
    assert client.hash() > 0, "hash 0"
    client.defragment()
    same(list(client.list_alarms()), [])
    snapshot = io.BytesIO()
    client.snapshot(snapshot)
    assert len(snapshot.getvalue()) > 10_000, f"a snapshot of {len(snapshot.getvalue())} bytes"


def large_values():
    value = b"x" * 1_000_000
    client.put("big", value)
    assert client.get("big")[0] == value, "another value came back"
    refused(lambda: client.put("big", bytes(1_600_000)), "etcdserver: request is too large")
    refused(lambda: client.put("big", bytes(3_000_000)), "larger than max")
    same(client.delete("big"), True)


def many_calls():
    with ThreadPoolExecutor(200) as pool:
        list(pool.map(lambda n: client.put(f"p/{n}", str(n)), range(200)))
        same(
            [value for value, _ in pool.map(lambda n: client.get(f"p/{n}"), range(200))],
            [b"%d" % n for n in range(200)],
        )


def deadlines():
    def hasty_calls():
        # grpcio rounds a deadline up to a millisecond, in which a call may succeed.
        for _ in range(200):
            same(len(list(connect(timeout=0.00001).get_prefix("p/"))), 200)

    refused(hasty_calls, "DEADLINE_EXCEEDED")
    same(client.get("p/1")[0], b"1")


def authentication():
    auth = etcdrpc.AuthStub(client.channel)
    auth.RoleAdd(etcdrpc.AuthRoleAddRequest(name="reader"))
    read = {"permType": "READ", "key": b"r/", "range_end": b"r0"}
    auth.RoleGrantPermission(etcdrpc.AuthRoleGrantPermissionRequest(name="reader", perm=read))
    auth.RoleAdd(etcdrpc.AuthRoleAddRequest(name="root"))
    for name, password, role in (("root", "secret", "root"), ("ann", "pass", "reader")):
        auth.UserAdd(etcdrpc.AuthUserAddRequest(name=name, password=password))
        auth.UserGrantRole(etcdrpc.AuthUserGrantRoleRequest(user=name, role=role))
    client.put("r/1", "1")
    auth.AuthEnable(etcdrpc.AuthEnableRequest())
    root = login("root", "secret")
    try:
        ann = login("ann", "pass")
        same(ann.get("r/1")[0], b"1")
        refused(lambda: ann.put("r/1", "2"), "permission denied")
        refused(lambda: login("ann", "no"), "invalid user ID or password")
        refused(lambda: client.get("r/1"), "user name is empty")
    finally:
        etcdrpc.AuthStub(root.channel).AuthDisable(
            etcdrpc.AuthDisableRequest(), metadata=root.metadata
        )
        for name in ("ann", "root"):
            auth.UserDelete(etcdrpc.AuthUserDeleteRequest(name=name))
        for role in ("reader", "root"):
            auth.RoleDelete(etcdrpc.AuthRoleDeleteRequest(role=role))


def servers(verb, member):
    script = Path(__file__).parent.parent / "servers.py"
    subprocess.run([sys.executable, script, verb, arguments.servers, str(member)], check=True)


def restart():
    """The library knows one endpoint: it is killed, and comes back."""
    iterator, _ = client.watch("z")
    servers("kill", 0)
    refused(lambda: events(iterator, 1), "ConnectionFailed")
    refused(lambda: client.put("z", "1"), "UNAVAILABLE")
    servers("start", 0)
    end = time.monotonic() + 20
    while True:
        try:
            client.put("z", "2")
            # The library can give a new watch the error of its last attempt during the outage.
            iterator, _ = client.watch("z")
            break
        except etcd3.exceptions.Etcd3Exception:
            if time.monotonic() > end:
                raise
            time.sleep(0.1)
    client.put("z", "3")
    same(events(iterator, 1), ["put z=3<"])


STORY = {
    "put and get": put_and_get,
    "ranges: prefix, limit, sort, delete": ranges,
    "transactions, both branches, nested": transactions,
    "leases: keep-alive, time to live, revoke, expiry": leases,
    "watches: prefix, previous, past": watches,
    "100 watches on one stream": many_watches,
    "compaction, and a watch from before it": compaction,
    "locks (the library's)": locks,
    "members, status, hash, defragment, snapshot": maintenance,
    "a value of 1 MB, and one too large": large_values,
    "200 calls at once": many_calls,
    "deadlines": deadlines,
    "users, roles, authentication": authentication,
}
if arguments.servers:
    STORY["reconnect after a restart"] = restart

failed = False
for title, step in STORY.items():
    try:
        step()
        print("ok", title, flush=True)
    except Exception as error:  # every failure is one line of the answer
        failed = True
        line = next(
            frame.lineno
            for frame in traceback.extract_tb(error.__traceback__)[1:]
            if frame.filename == __file__
        )
        print(
            f"FAILED {title}: line {line}: {error!r} {error.__context__!r}".replace("\n", " "),
            flush=True,
        )
print("end", flush=True)
sys.exit(failed)
