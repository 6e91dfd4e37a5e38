"""The times of certificates in files, and authorities that expire while they are replaced."""

import ssl
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.runtime.security.validity import UNKNOWN, certificates_in, validity_of
from tests.certificates import DAY, Authority, handshake
from tests.pki.issuing import authority, leaf, pem_of, write_files


def shift_issuers_clock(patch, shift):
    clock = SimpleNamespace(now=lambda zone: datetime.now(zone) + shift)
    patch.setattr("tests.certificates.datetime", clock)


def test_a_renewed_certificate_is_used_only_when_it_is_valid(tmp_path, monkeypatch):
    issuer = Authority(tmp_path)
    cert, key = issuer.sign("peer")
    ours = Certificates(peers=TlsFiles(cert=cert, key=key, trusted_ca=issuer.file))
    shift_issuers_clock(monkeypatch, 4 * DAY)
    issuer.sign("peer")
    assert handshake(ours.peers_in, ours.peers_out).getpeercert()
    (problem,) = ours.problems()
    assert problem.code == "certificate-unusable"
    assert "is not valid before" in problem.text

    later = SimpleNamespace(time=lambda: time.time() + 1.25 * DAY.total_seconds())
    monkeypatch.setattr("consensus.runtime.security.renewal.time", later)
    monkeypatch.setattr("consensus.runtime.security.certificates.time", later)
    ours.reload()
    assert not ours.problems()
    assert [ours.peers_in.assessment.chain[0].der] == certificates_in(cert.read_bytes())


def test_a_new_authority_ends_the_warning_only_when_the_former_is_removed(tmp_path, monkeypatch):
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
    (problem,) = ours.problems()
    assert problem.is_warning and "may depend on it" in problem.text
    trusted.write_bytes(new.file.read_bytes())
    ours.reload()
    assert not ours.problems()


@pytest.mark.parametrize("year", [1950, 1999, 2049, 2050, 9999])
def test_both_encodings_of_times_are_read(year):
    begin, end = datetime(year, 1, 2, 3, 4, 5, tzinfo=UTC), datetime(year, 12, 31, tzinfo=UTC)
    (der,) = certificates_in(pem_of(leaf(None, begin=begin, end=end)).replace(b"\n", b"\r\n"))
    assert validity_of(der) == (begin.timestamp(), end.timestamp())
    assert {validity_of(der[:length]) for length in range(50)} == {UNKNOWN}


def test_a_certificate_with_trust_settings_is_watched(tmp_path):
    root = authority("root", end=datetime.now(UTC) + DAY)
    files = write_files(tmp_path, [leaf(root)], [root])
    (der,) = certificates_in(pem_of(root))
    for_clients_and_servers = bytes.fromhex("30163014 06082b06010505070302 06082b06010505070301")
    pem = ssl.DER_cert_to_PEM_cert(der + for_clients_and_servers)
    files.trusted_ca.write_text(pem.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"))
    (problem,) = Certificates(peers=files).problems()
    assert "the certificate of --trusted-ca-file expires at" in problem.text


def test_odd_certificates_of_a_bundle_cause_no_warning_and_hide_no_others():
    (der,) = certificates_in(pem_of(authority("root", serial=0x7F)))
    serial_zero = der.replace(b"\x02\x01\x7f", b"\x02\x01\x00", 1)
    version_nine = der.replace(b"\xa0\x03\x02\x01\x02", b"\xa0\x03\x02\x01\x08", 1)
    bundle = "".join(map(ssl.DER_cert_to_PEM_cert, (serial_zero, version_nine, der))).encode()
    known = validity_of(der)
    assert known != UNKNOWN
    assert [*map(validity_of, certificates_in(bundle))] == [known, UNKNOWN, known]


def test_a_certificate_in_a_comment_is_not_trusted(tmp_path):
    removed, expired = authority("removed"), authority("expired", end=datetime.now(UTC) - DAY)
    files = write_files(tmp_path, [leaf(removed)], [expired, authority("root")])
    files.trusted_ca.write_bytes(files.trusted_ca.read_bytes() + b"# " + pem_of(removed))
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(server_context(files), client_context(files))
