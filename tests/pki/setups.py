"""The table of setups: what one side shows, what the other side trusts, and the result.

No two setups share the name of an authority, so one server can trust the authorities of all.
"""

from __future__ import annotations

import enum
import itertools
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

from tests.certificates import DAY
from tests.pki.issuing import (
    LOOPBACK,
    UNKNOWN,
    Issued,
    authority,
    issue,
    issuer_with_serial,
    key_usage,
    leaf,
    revocation_list,
)


class Result(enum.Enum):
    """Whether a chain is accepted before the table's time, and after it."""

    ACCEPTED = "accepted", True, True
    STAYS = "accepted, although a certificate expires", True, True
    ENDS = "accepted until the time", True, False
    BEGINS = "accepted from the time", False, True
    INVALID = "refused", False, False
    UNTRUSTED = "refused, but other authorities could accept it", False, False

    def accepts(self, *, after: bool) -> bool:
        return self.value[2 if after else 1]


ACCEPTED, STAYS, ENDS, BEGINS, INVALID, UNTRUSTED = Result


class Setup(NamedTuple):
    """A row of the table.

    Attributes:
        crl: the revocation list.
        only_for: "server" or "client", if the other role is refused.
        difference: words of COMPATIBILITY.md, if etcd has the opposite result.
        advice: words of the error, in which ``{role}`` is the refused role.
    """

    name: str
    result: Result
    shown: Sequence[Issued]
    trusted: Sequence[Issued]
    crl: bytes = b""
    only_for: str = ""
    difference: str = ""
    advice: str = ""

    @property
    def is_timed(self) -> bool:
        return self.result in (STAYS, ENDS, BEGINS)

    def accepts(self, role: str, *, after: bool) -> bool:
        """Whether Raftyard accepts the chain from a "server" or a "client"."""
        return self.result.accepts(after=after) and self.only_for in ("", role)


NETSCAPE_TYPE = x509.ObjectIdentifier("2.16.840.1.113730.1.1")
FIRST_SERIAL = 0x1000
"""Where ``openssl ca`` usually begins to count, for each authority."""

_numbers = itertools.count()


def ca(by=None, *extensions, **options) -> Issued:
    return authority(f"authority {next(_numbers)}", by, *extensions, **options)


def name_of(issued: Issued) -> str:
    return issued.certificate.subject.rfc4514_string().removeprefix("CN=")


def reissued(former: Issued, by=None, **options) -> Issued:
    """Return an authority with the same name and key: a renewal, or a cross-signature."""
    return authority(name_of(former), by, key=former.key, **options)


def all_setups(time: datetime) -> list[Setup]:
    """Return the table. Its certificates begin or end at ``time``, or a day or more from it."""
    timed = (*_lives(time), *_renewals(time), *_cross_signatures(time))
    return [*timed, *_chains(), *_bundles(), *_usages(), *_revocations(), *_shared_serials()]


def _chains() -> Iterator[Setup]:
    for depth in range(4):
        chain = [ca()]
        for _ in range(depth):
            chain.insert(0, ca(chain[0]))
        yield Setup(f"{depth} intermediates", ACCEPTED, [leaf(chain[0]), *chain[:-1]], chain[-1:])
    issuing = ca(upper := ca(root := ca()))
    yield Setup("the root is sent", ACCEPTED, [leaf(issuing), issuing, upper, root], [root])
    yield Setup("a reversed chain", ACCEPTED, [leaf(issuing), upper, issuing], [root])
    yield Setup("a stranger in the chain", ACCEPTED, [leaf(issuing), ca(), issuing, upper], [root])
    yield Setup("a gap in the chain", UNTRUSTED, [leaf(issuing), issuing], [root])
    yield Setup("another root", UNTRUSTED, [leaf(other := ca()), other], [root])
    issuing = ca(upper := ca(root := ca(), path_length=0))
    yield Setup("too long a path", INVALID, [leaf(issuing), issuing, upper], [root])
    plain = issue("no authority", root, x509.BasicConstraints(False, None))
    yield Setup("an issuer that is no authority", INVALID, [leaf(plain), plain], [root])


def _bundles() -> Iterator[Setup]:
    issuing, sibling = ca(root := ca()), ca(root)
    yield Setup("only the issuer is trusted", ACCEPTED, [leaf(issuing)], [issuing])
    yield Setup("the trusted issuer is sent", ACCEPTED, [leaf(issuing), issuing, root], [issuing])
    yield Setup("a sibling of the issuer", UNTRUSTED, [leaf(sibling), sibling, root], [issuing])
    yield Setup("the issuer's root", UNTRUSTED, [leaf(root), root], [issuing])
    yield Setup("a lower issuer", ACCEPTED, [leaf(lower := ca(issuing)), lower], [issuing])
    issuing = ca(root := ca())
    yield Setup("a bundle of issuer and root", ACCEPTED, [leaf(issuing)], [issuing, root])
    issuing = ca(root := ca())
    yield Setup("a bundle of root and issuer", ACCEPTED, [leaf(issuing)], [ca(), root, issuing])
    yield Setup("a trusted leaf", ACCEPTED, [pinned := leaf(ca())], [pinned])
    yield Setup("a self-signed leaf", ACCEPTED, [pinned := leaf(None)], [pinned])
    second = authority(name_of(first := ca()))
    yield Setup("two roots with one name", ACCEPTED, [leaf(second)], [first, second])
    first = ca(identifiers=False)
    second = authority(name_of(first), identifiers=False)
    both = [first, second]
    yield Setup("the first without identifiers", ACCEPTED, [leaf(first, identifiers=False)], both)
    shown = [leaf(second, identifiers=False)]
    yield Setup("the second without identifiers", UNTRUSTED, shown, both, difference="identifiers")


def _lives(time: datetime) -> Iterator[Setup]:
    lives = {
        "ends": (ENDS, {"end": time}),
        "begins": (BEGINS, {"begin": time}),
        "has expired": (INVALID, {"end": time - 100 * DAY}),
    }
    for verb, (result, life) in lives.items():
        root = ca()
        yield Setup(f"the leaf {verb}", result, [leaf(root, **life)], [root])
        issuing = ca(root, **life)
        yield Setup(f"the issuer {verb}", result, [leaf(issuing), issuing], [root])
        issuing = ca(upper := ca(root, **life))
        yield Setup(f"an upper authority {verb}", result, [leaf(issuing), issuing, upper], [root])
        issuing = ca(root := ca(**life))
        yield Setup(f"the root {verb}", result, [leaf(issuing), issuing], [root, ca()])
        issuing = ca(ca(), **life)
        yield Setup(f"the trusted issuer {verb}", result, [leaf(issuing)], [issuing])
    issuing = ca(root := ca(end=time))
    yield Setup("the root of a trusted issuer ends", STAYS, [leaf(issuing)], [issuing, root])
    yield Setup("another root ends", STAYS, [leaf(root := ca())], [ca(end=time), root])


def _renewals(time: datetime) -> Iterator[Setup]:
    for order, step in (("before", 1), ("after", -1)):
        former = ca(end=time)
        trusted = [former, reissued(former)][::step]
        yield Setup(f"a root {order} its renewal", STAYS, [leaf(former)], trusted)
        former = ca(root := ca(), end=time)
        sent = [former, reissued(former, root)][::step]
        yield Setup(f"an issuer {order} its renewal", STAYS, [leaf(former), *sent], [root])
    former = ca(end=time)
    trusted = [former, authority(name_of(former))]
    yield Setup("a root is renewed with another key", ENDS, [leaf(former)], trusted)
    former = ca(root := ca(), end=time)
    shown = [leaf(former), reissued(former, root)]
    yield Setup("the CA file has the former issuer", STAYS, shown, [former, root])
    former = ca(root := ca(), end=time)
    trusted = [reissued(former, root)]
    yield Setup("the chain has the former issuer", STAYS, [leaf(former), former], trusted)
    former = ca(end=time)
    yield Setup("the chain has the former root", STAYS, [leaf(former), former], [reissued(former)])
    for name, serial in (("its", 7), ("another", 8)):
        former = ca(serial=7)
        shown = [leaf(former, issuer_with_serial(former), identifiers=False)]
        setup = Setup(
            f"a root is renewed with {name} serial",
            ACCEPTED,
            shown,
            [reissued(former, serial=serial)],
        )
        if serial != 7:
            setup = setup._replace(
                result=UNTRUSTED, difference="issuer:always", advice="serial number 0x7"
            )
        yield setup


def _cross_signatures(time: datetime) -> Iterator[Setup]:
    crossed = reissued(root := ca(), ca(), end=time)
    issuing = ca(root)
    yield Setup("an unused cross-signature ends", STAYS, [leaf(issuing), issuing, crossed], [root])
    crossed = reissued(root := ca(), former := ca(), end=time)
    yield Setup("a needed cross-signature ends", ENDS, [leaf(root), crossed], [former])
    crossed = reissued(former := ca(end=time), root := ca())
    yield Setup("a cross-signed root ends", STAYS, [leaf(former), crossed], [former, root])
    issuing = ca(root := ca())
    crossed = reissued(issuing, ca())
    yield Setup("the trusted path is first", ACCEPTED, [leaf(issuing), issuing, crossed], [root])
    shown = [leaf(issuing), crossed, issuing]
    yield Setup("the trusted path is second", UNTRUSTED, shown, [root], difference="cross-signed")


def _usages() -> Iterator[Setup]:
    def usage(*usages):
        return x509.ExtendedKeyUsage(usages)

    root = ca(None, key_usage("key_cert_sign"))
    shown = [
        leaf(root, usage(Usage.SERVER_AUTH, Usage.CLIENT_AUTH), key_usage("digital_signature"))
    ]
    yield Setup("both usages", ACCEPTED, shown, [root])
    for role, only in (("server", Usage.SERVER_AUTH), ("client", Usage.CLIENT_AUTH)):
        shown, advice = (
            [leaf(root, usage(only))],
            "(its extended key usage must include {role}Auth)",
        )
        yield Setup(f"a {role}'s leaf", ACCEPTED, shown, [root], only_for=role, advice=advice)
        issuing = ca(root, usage(only))
        shown, advice = (
            [leaf(issuing), issuing],
            "(the extended key usage of its CA must include {role}Auth)",
        )
        yield Setup(f"a {role}'s issuer", ACCEPTED, shown, [root], only_for=role, advice=advice)
    yield Setup("a leaf for mail", INVALID, [leaf(root, usage(Usage.EMAIL_PROTECTION))], [root])
    shown = [leaf(root, usage(Usage.ANY_EXTENDED_KEY_USAGE))]
    yield Setup("any usage", INVALID, shown, [root], difference="anyExtendedKeyUsage")
    shown = [leaf(root, key_usage("content_commitment"))]
    signing = {
        "difference": "digitalSignature",
        "advice": "(its key usage must include digitalSignature)",
    }
    yield Setup("a key that may not sign", INVALID, shown, [root], **signing)
    both, encrypting = (
        usage(Usage.SERVER_AUTH, Usage.CLIENT_AUTH),
        key_usage("key_encipherment", "data_encipherment"),
    )
    shown = [leaf(root, both, encrypting, key=rsa.generate_private_key(65537, 2048))]
    yield Setup("a key that only encrypts", ACCEPTED, shown, [root], only_for="server", **signing)
    netscape = x509.UnrecognizedExtension(NETSCAPE_TYPE, bytes.fromhex("03020640"))
    typed = {"difference": "nsCertType", "advice": "(its nsCertType must include client)"}
    yield Setup(
        "Netscape's server type",
        ACCEPTED,
        [leaf(root, netscape)],
        [root],
        only_for="server",
        **typed,
    )
    issuing = ca(root, key_usage("digital_signature"))
    yield Setup("an issuer that may not sign", INVALID, [leaf(issuing), issuing], [root])
    unknown = x509.UnrecognizedExtension(UNKNOWN, b"\x05\x00")
    yield Setup("an unknown critical extension", INVALID, [leaf(root, unknown)], [root])
    issuing = ca(root, x509.NameConstraints([x509.DNSName("example.org")], None))
    names = [LOOPBACK, x509.DNSName("example.com")]
    yield Setup("a forbidden name", INVALID, [leaf(issuing, names=names), issuing], [root])


def _revocations() -> Iterator[Setup]:
    root = ca()
    crl = revocation_list(root, [leaf(root)])
    yield Setup("another leaf is revoked", ACCEPTED, [leaf(root)], [root], crl)
    own = leaf(root, serial=FIRST_SERIAL)
    yield Setup("a revoked leaf", INVALID, [own], [root], revocation_list(root, [own]))
    issuing = ca(root, serial=FIRST_SERIAL + 1)
    crl = revocation_list(root, [issuing])
    yield Setup("a revoked issuer", INVALID, [leaf(issuing), issuing], [root], crl)
    issuing = ca(upper := ca(root))
    shown, crl = [leaf(issuing), issuing, upper], revocation_list(root, [upper])
    yield Setup("revoked above the trusted issuer", INVALID, shown, [issuing], crl)
    issuing = ca(root)
    crl, words = revocation_list(root, [issuing]), "revoked authority"
    yield Setup("a revoked issuer is not sent", INVALID, [leaf(issuing)], [issuing], crl, "", words)
    own = leaf(issuing := ca(root))
    crl = revocation_list(root, [own])
    yield Setup("a random serial in the root's list", INVALID, [own, issuing], [root], crl)


def _shared_serials() -> Iterator[Setup]:
    differs = {"difference": "serial number of another issuer"}
    issuing = ca(root := ca(), serial=FIRST_SERIAL)
    first, second = (leaf(issuing, serial=FIRST_SERIAL + number) for number in range(2))
    crl = revocation_list(issuing, [first])
    yield Setup("a revoked leaf has its issuer's serial", INVALID, [first], [issuing, root], crl)
    yield Setup("the issuer has a revoked serial", ACCEPTED, [second], [issuing, root], crl)
    yield Setup(
        "a sent issuer has a revoked serial", ACCEPTED, [second, issuing], [root], crl, **differs
    )
    shown = [leaf(root := ca(), serial=FIRST_SERIAL)]
    yield Setup("another issuer revokes the serial", ACCEPTED, shown, [root], crl, **differs)
    root = ca(serial=FIRST_SERIAL)
    crl = revocation_list(root, [leaf(root, serial=FIRST_SERIAL)])
    yield Setup("the root has a revoked serial", ACCEPTED, [leaf(root)], [root], crl)
