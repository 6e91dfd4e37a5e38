"""The mistakes, the corrections, and what must hold for each pair.

A mistake is a generator. It installs hosts until the mistake shows, yields a ``Failure``, and then
removes the cause as the message advises.
"""

import json
import re
import shutil
import time
from contextlib import contextmanager
from typing import NamedTuple

from tests.installation.hosts import PORT, SECRET, Host, Site
from tests.upgrade.releases import PRESENT, previous_release

EVERYWHERE, LOOPBACK, MISTYPED = (f"{ip}:{PORT}" for ip in ("0.0.0.0", "127.0.0.1", "10.0.0.77"))
MISTAKES = {}


class Failure(NamedTuple):
    """The host at which a mistake shows, and the phrases of the message that names its cause.

    Args:
        retry: what makes the fix take effect if the customer does nothing else.
        has_joined: the host is a voter, so ``create`` must reject its directory.
    """

    host: Host
    phrases: tuple[str, ...]
    retry: str = "wait"
    has_joined: bool = False


def mistake(function):
    MISTAKES[function.__name__] = contextmanager(function)
    return function


@mistake
def closed_port_of_joiner(site):
    site.install(site.a)
    with site.dropping(f"to {site.b.ip} dport {PORT}"):
        site.b.install()
        yield Failure(site.b, (site.a.address, f"this member at {site.b.address}", "firewall"))
        assert len(site.a.get("/admin/members")) == 1


@mistake
def closed_port_of_contact(site):
    site.install(site.a)
    with site.dropping(f"to {site.a.ip} dport {PORT}"):
        site.b.install()
        yield Failure(site.b, (f"from {site.b.address}", site.a.address, "firewall"), "restart")


@mistake
def closed_port_between_followers(site):
    a, b, c = site.hosts
    a.options["leader_priority"] = 1
    site.install(a, b)
    with site.dropping(f"from {c.ip} to {b.ip} dport {PORT}"):
        site.install(c)
        assert c.get("/admin/tolerated-failures") == 0
        yield Failure(c, ("member-refused", b.address, "firewall"), has_joined=True)
        assert c.get("/admin/tolerated-failures") == 0


def _wrong_own_address(site, address, *phrases, **options):
    site.install(site.a)
    site.b.address, site.b.options = address, options
    site.b.install()
    yield Failure(site.b, (address, *phrases), "create")
    site.b.address = site.b.real_address


@mistake
def wrong_address_of_joiner(site):
    yield from _wrong_own_address(site, MISTYPED, "not an address of this machine")


@mistake
def wrong_address_of_container(site):
    yield from _wrong_own_address(site, MISTYPED, site.a.address, "address=", listen=EVERYWHERE)


@mistake
def loopback_address_of_joiner(site):
    yield from _wrong_own_address(site, LOOPBACK, site.a.address, "loopback")


@mistake
def joiner_listens_on_loopback(site):
    site.install(site.a)
    site.b.options["listen"] = LOOPBACK
    site.b.install()
    yield Failure(site.b, (site.a.address, f"listens only on {LOOPBACK}", "listen="), "restart")
    del site.b.options["listen"]


@mistake
def wrong_address_in_join(site):
    site.install(site.a)
    site.b.join = MISTYPED
    site.b.install()
    yield Failure(site.b, (f"from {site.b.address}", MISTYPED, "join="), "create")
    site.b.join = site.a.address


def _wrong_first_address(site, address, *phrases, retry="wait", **options):
    a = site.a
    a.address, a.options = address, options
    site.install(a)
    site.b.install()
    yield Failure(site.b, phrases, retry)
    a.kill()
    a.address = a.options["address"] = a.real_address
    assert "address=" in a.create(), "the only copy of the orders must stay"
    a.start()


@mistake
def wrong_address_of_first_host(site):
    yield from _wrong_first_address(site, MISTYPED, MISTYPED, "address=", listen=EVERYWHERE)


@mistake
def loopback_address_of_first_host(site):
    yield from _wrong_first_address(site, LOOPBACK, site.a.address, "loopback", retry="restart")


@mistake
def loopback_address_of_first_container(site):
    yield from _wrong_first_address(site, LOOPBACK, LOOPBACK, "loopback", listen=EVERYWHERE)


@mistake
def wrong_secret(site):
    site.install(site.a)
    site.b.secret = "the secret of another customer"
    site.b.install()
    yield Failure(site.b, (site.a.address, "same secret"), "restart")
    site.wait_for_message(site.a, site.b.ip, "secret")
    site.b.secret = SECRET


@mistake
def old_raftyard(site):
    site.install(site.a)
    site.b.release = previous_release()
    site.b.install()
    yield Failure(site.b, ("the group has activated", "or a later release"), "restart")
    site.b.release = PRESENT


def _install_other_application(site):
    """Leave ``c`` as a learner, which cannot catch up. Returns the group's application."""
    site.install(site.a, site.b)
    right, site.c.shop = site.c.shop, shutil.copytree(site.c.shop, site.directory / "other")
    with (site.c.shop / "shop.py").open("a") as source:
        source.write("\nEDITION = 2\n")
    site.c.install()
    return right


@mistake
def other_application(site):
    right = _install_other_application(site)
    yield Failure(site.c, ("start this member with the group's program",), "restart")
    site.c.shop = right


@mistake
def interrupted_join(site):
    """The host fails between its addition and its promotion, and its port is closed afterwards."""
    c = site.c
    c.shop = _install_other_application(site)
    site.wait(lambda: len(site.a.get("/admin/members")) == 3, "c is a learner")
    c.kill()
    with site.dropping(f"to {c.ip} dport {PORT}"):
        c.start()
        yield Failure(c, (f"this member at {c.address}", "firewall"))


@mistake
def cloned_host(site):
    a, b, c = site.hosts
    site.install(a, b)
    b.kill()
    shutil.copytree(b.data, c.data)
    b.start()
    site.order(b)
    c.options["address"] = c.address
    c.start()
    yield Failure(c, (f"already runs at {b.address}", "empty directory"), "create", has_joined=True)
    c.kill()
    shutil.rmtree(c.data)


@mistake
def cloned_unfinished_join(site):
    """The image of a host whose join has failed is copied, and the copy finishes that join."""
    a, b, c = site.hosts
    site.install(a)
    with site.dropping(f"to {c.ip} dport {PORT}"):
        c.install()
        site.wait_for_message(c, f"this member at {c.address}")
        c.kill()
    shutil.copytree(c.data, b.data)
    site.install(b)
    c.start()
    yield Failure(c, (f"already runs at {b.address}", "empty directory"), "reinstall")


@mistake
def one_host_renumbered(site):
    c = site.c
    c.options["listen"] = EVERYWHERE
    site.install(*site.hosts)
    c.kill()
    c.renumber()
    c.start()
    yield Failure(c, (f"this member at {c.address}", "address="), "restart", has_joined=True)
    c.address = c.options["address"] = c.real_address


@mistake
def all_hosts_renumbered(site):
    site.install(*site.hosts)
    for host in site.hosts:
        host.kill()
        host.renumber()
        host.address = host.options["address"] = host.real_address
    for host in site.hosts:
        host.start()
    site.c.join = site.a.address
    yield Failure(site.c, ("no-leader: ", "members={"), has_joined=True)
    advice = site.wait_for_message(site.c, "no-leader: ", "members={")
    members = json.loads(re.search(r"members=({.*?})", advice)[1].replace("10.0.0.", "10.0.9."))
    for host in site.hosts:
        host.options["members"] = members
        host.restart()


def correct(site, failure, correction):
    host = failure.host
    if correction == "wait":
        return
    host.kill()
    is_voter = failure.has_joined and host.data.exists()
    if correction == "reinstall":
        if is_voter:  # the guide's steps for a lost host
            site.order(site.a)
            name = json.loads((host.data / "identity.json").read_text())["member"]
            site.call(site.a, "DELETE", f"/admin/members/{name}")
            host.options.pop("members", None)
        shutil.rmtree(host.data, ignore_errors=True)
        host.install()
        return
    if correction == "create":
        error = host.create()
        assert "already has the member" in error if is_voter else not error, error
    host.start()


CORRECTIONS = ("wait", "restart", "create", "reinstall")
"""Each includes those before it."""
CELLS = [(name, correction) for name in MISTAKES for correction in CORRECTIONS]


def run_cell(directory, name, correction):
    """Try a correction before and after the fix; return the seconds until the cause was named."""
    with Site(directory) as site:
        with MISTAKES[name](site) as failure:
            began_s = time.monotonic()
            site.wait_for_message(failure.host, *failure.phrases)
            named_s = time.monotonic() - began_s
            # A voter is reinstalled only after the fix, because its removal needs a working group.
            is_the_fix = failure.retry == "reinstall"
            if not (correction == "reinstall" and (failure.has_joined or is_the_fix)):
                correct(site, failure, correction)
                site.wait_for_message(failure.host, *failure.phrases)
            if failure.host.release is PRESENT:
                said = "\n".join(failure.host.messages())
                assert not re.search("lost majority|quorum loss|force.new.cluster", said), said
        correct(site, failure, max(correction, failure.retry, key=CORRECTIONS.index))
        site.call(failure.host, "GET", "/health/serving")
        site.install(*(host for host in site.hosts if not host.process))
        site.verify()
    return named_s
