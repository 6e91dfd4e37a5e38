"""If OpenSSL's policy forbids Ed25519, members and clients name that instead of a wrong secret."""

import contextlib
import os
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter]

POLICY = """openssl_conf = init
[init]
ssl_conf = ssl
[ssl]
system_default = policy
[policy]
SignatureAlgorithms = ECDSA+SHA256:rsa_pss_rsae_sha256:RSA+SHA256
"""
SECRET = "the secret of this test"
WAIT_S = 90


@pytest.fixture
def restricted(tmp_path):
    (tmp_path / "policy.cnf").write_text(POLICY)
    return os.environ | {"OPENSSL_CONF": str(tmp_path / "policy.cnf")}


def test_a_member_alone_still_works_and_its_client_names_the_policy(restricted, tmp_path):
    peer, address = free_addresses(2)
    program = f"""
from consensus import *
from statemachines import Counter

replica = Replica({peer!r}, secret={SECRET!r}, client_address={address!r}, timeout_s={WAIT_S})
counter = replica.replicate(Counter())
with replica, SyncClient([{address!r}], secret=create_credential({SECRET!r})) as client:
    print(counter.add(5))
    try:
        proxy(client, Counter, timeout_s=1).read()
    except ReadFailed:
        print("refused")
"""
    options = {"cwd": tmp_path, "env": restricted, "timeout": 2 * WAIT_S, "text": True}
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, **options)
    assert done.stdout.split() == ["5", "refused"], done.stderr
    assert done.stderr.count("Ed25519, which this host's OpenSSL policy") == 1


def test_both_members_name_the_policy_of_one(restricted, tmp_path):
    addresses = free_addresses(4)
    cluster = f"--initial-cluster=a=http://{addresses[0]},b=http://{addresses[1]}"
    with contextlib.ExitStack() as running:
        for place, (name, variables) in enumerate([("a", restricted), ("b", os.environ)]):
            command = [
                *(f"{sys.prefix}/bin/raftyard", "serve", "statemachines:Counter", cluster),
                *(f"--name={name}", f"--listen-peer-urls=http://{addresses[place]}"),
                f"--listen-client-urls=http://{addresses[2 + place]}",
            ]
            log = running.enter_context((tmp_path / name).open("w"))
            environment = {**variables, "RAFTYARD_SECRET": SECRET}
            process = subprocess.Popen(
                command, cwd=tmp_path, env=environment, stdout=log, stderr=log
            )
            running.enter_context(process)
            running.callback(process.kill)

        def has_refused(name, words):
            lines = (tmp_path / name).read_text().splitlines()
            return any("a peer was refused" in line and words in line for line in lines)

        wait_until_sync(lambda: has_refused("a", "this host's OpenSSL policy"), WAIT_S)
        wait_until_sync(lambda: has_refused("b", "it does not allow Ed25519"), WAIT_S)
    assert "another secret" not in (tmp_path / "a").read_text()
