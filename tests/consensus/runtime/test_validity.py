"""Certificates that are not valid yet, and authorities that expire while they are replaced."""

import time
from datetime import datetime
from types import SimpleNamespace

from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.tls import TlsFiles
from tests.certificates import DAY, Authority, handshake


def shift_issuers_clock(patch, shift):
    clock = SimpleNamespace(now=lambda zone: datetime.now(zone) + shift)
    patch.setattr("tests.certificates.datetime", clock)


def test_a_renewed_certificate_is_used_only_when_it_is_valid(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    cert, key = authority.sign("peer")
    ours = Certificates(peers=TlsFiles(cert=cert, key=key, trusted_ca=authority.file))
    shift_issuers_clock(monkeypatch, 4 * DAY)
    authority.sign("peer")
    assert handshake(ours.peers_in, ours.peers_out).getpeercert()
    (problem,) = ours.problems()
    assert problem.code == "certificate-unusable"
    assert "is not valid before" in problem.text

    later = SimpleNamespace(time=lambda: time.time() + 2 * DAY.total_seconds())
    monkeypatch.setattr("consensus.runtime.security.renewal.time", later)
    ours.reload()
    assert not ours.problems()
    assert ours.peers_in.content(cert) == cert.read_bytes()


def test_a_new_authority_ends_the_warning_only_when_it_has_signed(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        shift_issuers_clock(patch, -1.9 * DAY)
        former = Authority(tmp_path, "former")
    new = Authority(tmp_path, "new")
    trusted = tmp_path / "trusted.pem"
    trusted.write_bytes(former.file.read_bytes() + new.file.read_bytes())
    cert, key = former.sign("peer")
    ours = Certificates(peers=TlsFiles(cert=cert, key=key, trusted_ca=trusted))
    (problem,) = ours.problems()
    assert (problem.code, problem.subjects) == ("certificate-expiring", ("--trusted-ca-file",))
    new.sign("peer")
    ours.reload()
    assert not ours.problems()
