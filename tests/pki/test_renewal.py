"""Renewed files that cannot work, and sessions that outlive their certificates."""

import asyncio
import ssl
import time
from datetime import UTC, datetime
from types import SimpleNamespace

import attrs
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes

from consensus import Replica
from consensus.launcher.ports import free_addresses
from consensus.runtime.security.certificates import Certificates
from consensus.runtime.security.renewal import RenewingContext
from consensus.runtime.security.tls import TlsFiles, client_context, server_context
from consensus.runtime.security.validity import certificates_in
from kvstore.client import AsyncClient, EndpointsUnavailable, Tls
from kvstore.server.tls.restrictions import Restrictions
from statemachines import Counter
from tests.certificates import DAY, handshake
from tests.pki.issuing import (
    PEM,
    authority,
    key_usage,
    leaf,
    pem_of,
    revocation_list,
    with_explicit_default,
    write_files,
)
from tests.pki.sides import Visitor

ROOT, OTHER = authority("root"), authority("other")
YESTERDAY = datetime.now(UTC) - DAY
EXPIRED = authority("issuing", ROOT, end=YESTERDAY)
FOR_MAIL = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.EMAIL_PROTECTION])
RENEWALS = {
    "expired at": [leaf(ROOT, end=YESTERDAY)],
    "certificate 2 of --cert-file expired": [leaf(EXPIRED), EXPIRED],
    "must include serverAuth": [leaf(ROOT, FOR_MAIL)],
    "would not accept": [leaf(OTHER)],
    "none of the former hosts": [leaf(ROOT, names=[x509.DNSName("other.example")])],
}


@pytest.mark.parametrize("port", ["clients", "peers"])
@pytest.mark.parametrize("reason", RENEWALS)
def test_a_certificate_that_cannot_work_replaces_none_that_works(tmp_path, port, reason):
    files = write_files(tmp_path, [leaf(ROOT)], [ROOT])
    member, client = Certificates(**{"peers": TlsFiles(), port: files}), client_context(files)
    write_files(tmp_path, RENEWALS[reason], [ROOT])
    assert handshake(member.clients or member.peers_in, client).getpeercert()
    (problem,) = member.problems()
    assert problem.code == "certificate-unusable" and problem.is_warning
    assert reason in problem.text


def test_a_certificate_is_used_as_soon_as_its_authority_is_trusted(tmp_path):
    member = Certificates(peers=write_files(tmp_path, [leaf(ROOT)], [ROOT]))
    renewed = [leaf(OTHER)]
    write_files(tmp_path, renewed, [ROOT])
    member.reload()
    assert member.problems()
    write_files(tmp_path, renewed, [ROOT, OTHER])
    member.reload()
    assert not member.problems()
    new = write_files(tmp_path / "new", [leaf(OTHER)], [OTHER])
    assert handshake(member.peers_in, client_context(new)).getpeercert()


def test_only_the_client_port_drops_the_authority_of_its_own_certificate(tmp_path):
    files = write_files(tmp_path, [leaf(ROOT)], [ROOT])
    member, former = Certificates(peers=files, clients=files), client_context(files)
    files.trusted_ca.write_bytes(pem_of(OTHER))
    assert handshake(member.peers_in, former).getpeercert()
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(member.clients, former)


def test_the_client_port_drops_an_authority_together_with_a_renewal(tmp_path):
    files = write_files(tmp_path, [leaf(ROOT)], [ROOT, OTHER])
    member = Certificates(peers=TlsFiles(), clients=files)
    former = client_context(write_files(tmp_path / "client", [leaf(ROOT)], [ROOT]))
    write_files(tmp_path, [leaf(ROOT)], [OTHER])
    with pytest.raises(ssl.SSLCertVerificationError):
        handshake(member.clients, former)


def test_a_revoked_authority_above_the_trusted_issuer_counts_although_it_is_not_sent(tmp_path):
    issuing = authority("issuing", policy := authority("policy", ROOT))
    files = write_files(tmp_path, [leaf(issuing)], [ROOT, policy, issuing])
    client, crl = client_context(files), tmp_path / "revoked.crl"
    crl.write_bytes(revocation_list(ROOT, [OTHER]))
    check = Restrictions("client", (), (), crl, files.trusted_ca)
    server = server_context(attrs.evolve(files, check=check))
    assert handshake(server, client).getpeercert()
    crl.write_bytes(revocation_list(ROOT, [policy]))
    with pytest.raises(ssl.SSLCertVerificationError, match="CN=policy"):
        handshake(server, client)


def test_a_revoked_authority_with_the_name_of_its_root_is_refused(tmp_path):
    issuing = authority("root", ROOT, serial=0x1000)
    files, crl = write_files(tmp_path, [leaf(issuing), issuing], [ROOT]), tmp_path / "revoked.crl"
    crl.write_bytes(revocation_list(ROOT, [issuing]))
    check = Restrictions("client", (), (), crl, files.trusted_ca)
    with pytest.raises(ssl.SSLCertVerificationError, match="1000 is revoked"):
        handshake(server_context(attrs.evolve(files, check=check)), client_context(files))


def test_a_serial_number_in_another_list_is_a_warning_until_the_issuer_has_a_list(
    tmp_path, monkeypatch
):
    warned = []
    log = SimpleNamespace(warning=lambda _, **fields: warned.append(fields["serial_number"]))
    monkeypatch.setattr("kvstore.server.tls.restrictions.log", log)
    first, second, third = (leaf(OTHER, serial=number) for number in (1, 2, 3))
    lists = [revocation_list(ROOT, [first, second]), revocation_list(OTHER, [])]
    of_root, of_issuer = (x509.load_der_x509_crl(each).public_bytes(PEM) for each in lists)
    crl = tmp_path / "revoked.crl"
    crl.write_bytes(of_root)
    check = Restrictions("client", (), (), crl)
    for each in (first, first, third):
        assert not check(certificates_in(pem_of(each)))
    crl.write_bytes(of_root + of_issuer)
    assert not check(certificates_in(pem_of(second)))
    assert warned == ["1"]


def test_an_indirect_list_revokes_for_the_issuer_that_an_entry_names(tmp_path):
    named = x509.CertificateIssuer([x509.DirectoryName(ROOT.certificate.subject)])
    entries = [x509.RevokedCertificateBuilder(serial, YESTERDAY) for serial in (1, 2, 3)]
    entries[1] = entries[1].add_extension(named, critical=True)
    times = (YESTERDAY, YESTERDAY + 2 * DAY)
    built = [entry.build() for entry in entries]
    builder = x509.CertificateRevocationListBuilder(OTHER.certificate.subject, *times, [], built)
    crl = tmp_path / "revoked.crl"
    crl.write_bytes(builder.sign(OTHER.key, hashes.SHA256()).public_bytes(PEM))
    check = Restrictions("client", (), (), crl)
    for issuer, revoked in ((OTHER, {1}), (ROOT, {2, 3})):
        chains = {n: certificates_in(pem_of(leaf(issuer, serial=n))) for n in (1, 2, 3)}
        assert {serial for serial, chain in chains.items() if check(chain)} == revoked


@pytest.mark.parametrize("trusted", [[], [OTHER]], ids=["no CA file", "the clients' authority"])
def test_an_expired_copy_of_the_root_in_the_own_file_is_only_a_warning(tmp_path, trusted):
    former = authority("company", end=YESTERDAY)
    files = write_files(tmp_path, [leaf(former), former], trusted)
    member = Certificates(peers=TlsFiles(), clients=files)
    renewed = authority("company", key=former.key)
    client = client_context(write_files(tmp_path / "client", [leaf(OTHER)], [renewed]))
    assert handshake(member.clients, client)
    (problem,) = member.problems()
    assert problem.is_warning and "certificate 2 of --cert-file expired" in problem.text


@pytest.mark.slow
async def test_kvstores_client_names_the_key_usage_that_a_server_lacks(tmp_path):
    files = write_files(tmp_path, [leaf(ROOT, key_usage("key_agreement"))], [ROOT])
    context = server_context(attrs.evolve(files, trusted_ca=None), ["h2"])
    loop = asyncio.get_running_loop()
    async with await loop.create_server(asyncio.Protocol, "127.0.0.1", 0, ssl=context) as server:
        url = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        async with AsyncClient(url, tls=Tls(files.trusted_ca), dial_timeout_s=30) as client:
            with pytest.raises(EndpointsUnavailable, match="must include digitalSignature"):
                await client.put("key", "value")


def test_a_client_takes_a_certificate_of_any_authority_but_no_expired_one(tmp_path):
    client = RenewingContext.of(write_files(tmp_path, [leaf(ROOT)], [ROOT]), client_context)
    server = server_context(write_files(tmp_path / "server", [leaf(ROOT)], [OTHER]))
    for renewed in (leaf(OTHER), leaf(OTHER, end=YESTERDAY)):
        write_files(tmp_path, [renewed], [ROOT])
        assert handshake(server, client).getpeercert()
    assert "expired" in client.failure


@pytest.mark.slow
@pytest.mark.parametrize("context", ["of the program", "with a damaged file"])
@pytest.mark.parametrize("is_odd", [False, True])
def test_a_context_that_cannot_be_replaced_ends_expired_sessions(
    tmp_path, monkeypatch, context, is_odd
):
    files = write_files(tmp_path, [leaf(ROOT)], [ROOT])
    if context == "of the program":
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.verify_mode = ssl.CERT_REQUIRED
        tls.load_cert_chain(files.cert, files.key)
        tls.load_verify_locations(files.trusted_ca)
    else:
        tls = RenewingContext.of(files, server_context)
        files.key.write_text("damaged")
    peer, address = free_addresses(2)
    replica = Replica("a", {"a": peer}, tmp_path / "a", client_address=address, client_tls=tls)
    replica.replicate(Counter())
    visitors = []
    for days in (1, 3):
        shown = leaf(ROOT, x509.BasicConstraints(False, None), end=datetime.now(UTC) + days * DAY)
        own = write_files(tmp_path / str(days), [shown], [])
        if is_odd:
            own.cert.write_text(with_explicit_default(shown, ROOT))
        visitors.append(Visitor(address, "/livez", own, ssl.TLSVersion.TLSv1_3))
    with replica:
        assert [each.is_accepted() for each in visitors] == [True, True]
        later = SimpleNamespace(time=lambda: time.time() + 2 * DAY.total_seconds())
        monkeypatch.setattr("consensus.runtime.security.verification.time", later)
        assert [each.is_accepted() for each in visitors] == [False, True]
        assert visitors[1].has_resumed
