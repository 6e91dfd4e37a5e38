"""If OpenSSL's policy forbids Ed25519, members and clients name that instead of a wrong secret."""

import contextlib
import os
import subprocess
import sys

import pytest

from consensus import SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Counter
from tests.certificates import Authority
from tests.ports import reserved_addresses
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


@contextlib.contextmanager
def two_members(directory, addresses, environments, scheme, *flags):
    cluster = f"--initial-cluster=a={scheme}://{addresses[0]},b={scheme}://{addresses[1]}"
    with contextlib.ExitStack() as running:
        for place, name in enumerate("ab"):
            command = [
                *(f"{sys.prefix}/bin/raftyard", "serve", "statemachines:Counter", cluster, *flags),
                *(f"--name={name}", f"--listen-peer-urls={scheme}://{addresses[place]}"),
                f"--listen-client-urls={scheme}://{addresses[2 + place]}",
            ]
            log = running.enter_context((directory / name).open("w"))
            options = {"cwd": directory, "env": environments[place], "stdout": log, "stderr": log}
            running.callback(running.enter_context(subprocess.Popen(command, **options)).kill)
        yield


def test_both_members_name_the_policy_of_one_and_certificates_work(restricted, tmp_path):
    def has_refused(name, words):
        lines = (tmp_path / name).read_text().splitlines()
        return any("a peer was refused" in line and words in line for line in lines)

    members = tmp_path, reserved_addresses(4), [restricted, os.environ]
    (tmp_path / "secret").write_text(SECRET)
    with two_members(*members, "http", "--secret-file=secret"):
        wait_until_sync(lambda: has_refused("a", "Use certificates instead"), WAIT_S)
        wait_until_sync(lambda: has_refused("b", "it does not allow Ed25519"), WAIT_S)
    assert "another secret" not in (tmp_path / "a").read_text()

    authority = Authority(tmp_path)
    cert, key = authority.sign("member")
    files = {"cert": cert, "key": key, "trusted-ca": authority.file}
    flags = [f"--{port}{name}-file={files[name]}" for name in files for port in ("", "peer-")]
    with (
        two_members(*members, "https", *flags),
        SyncClient(members[1][2], cacert=authority.file, cert=cert, key=key) as client,
    ):
        assert proxy(client, Counter, timeout_s=WAIT_S).add(5) == 5
    assert "Ed25519" not in (tmp_path / "a").read_text()
