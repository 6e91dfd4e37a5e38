"""Peer URLs: several, unix sockets, mixed schemes; and who may connect to them."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.certificates import Authority
from tests.kvstore.processes import (
    READY,
    Processes,
    assert_one_cluster,
    https,
    listed,
)
from tests.kvstore.server.commands import command

pytestmark = pytest.mark.slow


def certificate(authority: Authority, name: str, host: str = "127.0.0.1") -> list[str]:
    cert, key = authority.sign(name, hosts=(host,))
    return [
        f"--peer-cert-file={cert}",
        f"--peer-key-file={key}",
        f"--peer-trusted-ca-file={authority.file}",
    ]


def test_several_urls_and_unix_sockets(members: Processes) -> None:
    a, b, c = cluster = members("a", "b", "c")
    listen = f"--listen-peer-urls=unix://unused,{a.spare}"
    a.peer += f",{a.spare}"  # nothing listens on the first one
    b.peer, c.peer = "unix://b.sock", "unixs://localhost:3"
    flags = (f"--initial-cluster={listed(cluster)}", "--peer-auto-tls")
    a.start(*flags, listen)
    a.wait_for("waiting for a majority", "b at unix://b.sock: no such file", "c at unix://")
    b.start(*flags)
    c.start(*flags)
    assert_one_cluster(cluster)


@pytest.mark.drill("CONFIGURATION.md#enable-peer-tls-without-downtime")
def test_a_cluster_changes_to_tls_member_by_member(members: Processes, tmp_path: Path) -> None:
    authority, cluster = Authority(tmp_path), members("a", "b", "c")
    initial = f"--initial-cluster={listed(cluster)}"
    for member in cluster:
        member.start(initial, *certificate(authority, member.name))
    assert_one_cluster(cluster)
    command(cluster[0], "put", "before", "kept")
    rows = [
        line.split(", ")
        for line in command(cluster[0], "member", "list").stdout.decode().splitlines()
    ]
    ids = {row[2]: row[0] for row in rows}
    for member in cluster:
        member.peer = https(member.peer)
        command(member, "member", "update", ids[member.name], f"--peer-urls={member.peer}")
        assert_one_cluster(cluster)
        member.start(initial, *certificate(authority, member.name), "--peer-client-cert-auth")
        assert_one_cluster(cluster)
        assert b"kept" in command(member, "get", "before").stdout


def test_all_members_change_their_scheme_at_once(members: Processes) -> None:
    """The list of members still has the old scheme."""
    cluster = members("a", "b")
    for flags in ((), ("--peer-auto-tls",)):
        for member in cluster:
            member.start(f"--initial-cluster={listed(cluster)}", *flags)
        assert_one_cluster(cluster)
        for member in cluster:
            member.kill()
            member.peer = https(member.peer)
    assert "began with other values" in cluster[0].log


def test_a_member_joins_with_the_printed_file(members: Processes, tmp_path: Path) -> None:
    """It has another scheme than the cluster, and does not know its token."""
    a, b = members("a", "no")
    a.peer = https(a.peer)
    a.start("--peer-auto-tls", "--initial-cluster-token=other")
    a.wait_for(READY)
    printed = command(a, "member", "add", b.name, f"--peer-urls={b.peer}").stderr.decode()
    (tmp_path / "b.yml").write_text(
        f"{printed}listen-client-urls: {b.client}\nadvertise-client-urls: {b.client}\n"
        "peer-transport-security: {auto-tls: true}"
    )
    for _ in range(2):
        b.run("--config-file=b.yml")
        assert_one_cluster([a, b])


def test_a_single_member_keeps_its_data_with_other_settings(members: Processes) -> None:
    first, renamed, other = members("default", "renamed", "other")
    first.start("--data-dir=data")
    command(first, "put", "kept", "1")
    first.kill()
    first.start("--data-dir=data", f"--initial-cluster={listed([first, other])}")
    first.wait_for("belongs to member 'default'")
    for _ in range(2):
        renamed.start("--data-dir=data")
        renamed.wait_for(READY)
        assert command(renamed, "get", "kept").stdout == b"kept\n1\n"


def test_restrictions_apply_in_both_directions(members: Processes, tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    a, b = cluster = members("a", "b")
    a.peer, b.peer = https(a.peer), https(b.peer)
    initial = f"--initial-cluster={listed(cluster)}"
    revoked = certificate(authority, "revoked")
    a.start(
        initial,
        *certificate(authority, "a"),
        "--peer-cert-allowed-cn=b,revoked,elsewhere",
        f"--peer-crl-file={authority.revoke(tmp_path / 'revoked.pem')}",
    )
    foreign = [*certificate(Authority(tmp_path, "foreign"), "eve"), revoked[2]]
    for files, reason in (
        (certificate(authority, "c"), "common name 'c' is not in --peer-cert-allowed-cn"),
        (revoked, "is revoked in --peer-crl-file"),
        (foreign, f"checked against --peer-trusted-ca-file {authority.file}"),
    ):
        b.start(initial, *files)
        a.wait_for("a peer was refused", reason)
        a.wait_for("no TLS connection to a peer", reason)
    b.start(initial, *certificate(authority, "elsewhere", "127.0.0.9"))
    b.wait_for("elsewhere.pem is valid for 127.0.0.9, but this member advertises 127.0.0.1")
    a.wait_for("no TLS connection to a peer", "not valid for '127.0.0.1'")
    a.wait_for("a peer was refused", "comes from 127.0.0.1, but its certificate is for 127.0.0.9")
    cert, key = authority.sign("dialler")
    own = certificate(authority, "b")
    b.start(initial, *own, f"--peer-client-cert-file={cert}", f"--peer-client-key-file={key}")
    a.wait_for("a peer was refused", "common name 'dialler'")
    assert READY not in a.log
    b.start(initial, *own)
    assert_one_cluster(cluster)
