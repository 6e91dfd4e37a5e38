"""A log gives the same responses and stored bytes in any valid encoding, and in 0.12.

That release applied consecutive single puts by separate code, but only if their encoding was
canonical. Its members share clusters with the present release, and its logs are replayed.
"""

import json
import random
import subprocess
import sys
from contextlib import closing

import pytest

from consensus.types import Entry
from kvstore.apply.machine import KVStateMachine
from kvstore.errors import AUTH_OLD_REVISION, LEASE_NOT_FOUND, NO_SPACE, PERMISSION_DENIED
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller, Command
from tests.kvstore.apply.random_puts import random_command, unusual
from tests.kvstore.auth.users import HASH, permission
from tests.upgrade.releases import RELEASE_0_12, ROOT, released

ROLES = {"READ": b"r", "WRITE": b"w", "READWRITE": b"b"}

APPLY = """
import hashlib, json, sys
from pathlib import Path
from consensus.types import Entry
from kvstore.apply.machine import KVStateMachine
from kvstore.pb.etcdserverpb_pb2 import HashKVRequest
from kvstore.mvcc.steps import run_to_end

machine = KVStateMachine(Path(sys.argv[1]))
machine.persistence.poll = lambda: None  # A commit lasts until the loop ends it.
commands = map(bytes.fromhex, json.load(sys.stdin))
log = [Entry(1, index, 0, command) for index, command in enumerate(commands, 1)]
for start in range(0, len(log), 50):
    if start % 200 == 100:
        machine.store.begin_commit(sync=False)
    elif start % 200 == 0:
        machine.store.commit()
    for result in machine.apply_batch(log[start : start + 50]):
        print(result.SerializeToString().hex() if hasattr(result, "header") else result.message)
machine.store.commit()
run_to_end(machine.scrub_steps())
print(machine.state_hash().hex(), run_to_end(machine.query_steps(HashKVRequest())).hash)
print(hashlib.sha256(b"".join(machine.snapshot().chunks())).hexdigest(), machine.store.operations)
"""


def anonymous_commands(prng, _):
    keys = [b"%d" % number * (1 if number else 600) for number in range(40)]
    yield from (Command(lease_grant={"ID": id, "TTL": 60}) for id in (1, -2))
    for number in range(1500):
        yield random_command(prng, keys)
        if number % 100 == 99:
            puts = [{"request_put": {"key": key, "lease": 1}} for key in prng.sample(keys[5:], 6)]
            delete = {"request_delete_range": {"key": b"0", "range_end": b"10"}}
            yield Command(txn={"success": puts + [delete] * prng.randrange(2)})
        if number % 300 == 299:
            yield Command(delete_range={"key": b"1", "range_end": b"5"})
        if number in (1000, 1020, 1100, 1120):
            action = pb.AlarmRequest.DEACTIVATE if number % 100 else pb.AlarmRequest.ACTIVATE
            yield Command(alarm={"action": action, "alarm": pb.NOSPACE + (number > 1020)})
    yield Command(lease_revoke={"ID": 1})


def commands_of_users(prng, machine):
    """Yield commands of users whose roles and passwords change; ``machine`` has applied each."""
    root = Caller(member=True)
    for kind, key in ROLES.items():
        yield Command(role_add={"name": kind})
        granted = permission(kind, key, key + b"\xff")
        yield Command(role_grant_permission={"name": kind, "perm": granted})
    for user, roles in {"root": ["root"], "ann": ROLES, "bob": ["READWRITE"]}.items():
        yield Command(user_add={"name": user, "hashedPassword": HASH})
        yield from (Command(user_grant_role={"user": user, "role": role}) for role in roles)
    yield from (Command(lease_grant={"ID": id, "TTL": 60}) for id in (1, -2))
    yield Command(auth_enable={})
    for _ in range(1500):
        if prng.random() < 0.03:
            role = {"role": prng.choice([*ROLES])}
            changes = [
                {"user_revoke_role": {"name": "ann", **role}},
                *[{"user_grant_role": {"user": "ann", **role}}] * 3,
                {"user_change_password": {"name": "bob", "hashedPassword": HASH}},
                {"auth_disable": {}},
                *[{"auth_enable": {}}] * 4,
            ]
            yield Command(**prng.choice(changes), caller=root)
        user = prng.choice(["root", "root", "ann", "ann", "ann", "bob", "bob", "eve", ""])
        caller = Caller(user=user, auth_revision=machine.auth.revision - (prng.random() < 0.1))
        command = random_command(prng, [b"b", b"b" * 200, b"r", b"w", b"x"])
        if prng.random() < 0.97:
            command.caller.CopyFrom(root if prng.random() < 0.03 else caller)
        yield command


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commands", "refusals"),
    [
        (anonymous_commands, [LEASE_NOT_FOUND, NO_SPACE]),
        (commands_of_users, [AUTH_OLD_REVISION, PERMISSION_DENIED]),
    ],
)
def test_releases_and_encodings_agree(tmp_path, commands, refusals):
    prng, canonical, mixed = random.Random(1), [], []
    with closing(KVStateMachine(tmp_path / "generator")) as machine:
        for index, command in enumerate(commands(prng, machine), 1):
            canonical.append(command.SerializeToString())
            is_write = command.WhichOneof("request") in ("put", "txn", "delete_range")
            is_changed = is_write and prng.random() < 0.5
            mixed.append(unusual(prng, command) if is_changed else canonical[-1])
            machine.apply(Entry(1, index, 0, canonical[-1]))
    assert sum(map(bytes.__ne__, canonical, mixed)) > 500

    def apply(name, tree, log):
        command = [sys.executable, "-c", APPLY, tmp_path / name]
        entries = json.dumps([each.hex() for each in log])
        output = subprocess.check_output(command, cwd=tree, input=entries, text=True, timeout=100)
        return output.splitlines()

    expected = apply("old", released(RELEASE_0_12).tree, canonical)
    assert {each.message for each in refusals} <= {*expected}
    assert apply("canonical", ROOT, canonical) == expected
    assert apply("mixed", ROOT, mixed) == expected
    assert apply("old and mixed", released(RELEASE_0_12).tree, mixed) == expected
