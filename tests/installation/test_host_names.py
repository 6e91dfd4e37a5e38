"""Drills for members whose addresses are host names. Each host has its own /etc/hosts."""

import pytest

from chaos.cluster.namespaces import unavailable_reason
from tests.installation.hosts import PORT, Site
from tests.interop import unavailable

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.xdist_group("installation")]

EVERYWHERE = f"0.0.0.0:{PORT}"


@pytest.fixture
def site(tmp_path):
    if reason := unavailable_reason():
        unavailable(f"network namespaces: {reason}")
    with Site(tmp_path) as site:
        for host in site.hosts:
            host.address = f"{host.name}.test:{PORT}"
        site.b.join = site.c.join = site.a.address
        yield site


def publish_names(site, **own_ips):
    """Give each name its host's address, except that a host sees ``own_ips`` for its own name."""
    for reader in site.hosts:
        ips = {host.name: [host.ip] for host in site.hosts}
        ips[reader.name] = own_ips.get(reader.name, [reader.ip])
        lines = [f"{ip} {name}.test\n" for name in ips for ip in ips[name]]
        (reader.home / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))


def assert_whole(site):
    def is_whole(host):
        return host.get("/admin/tolerated-failures") == 1 and host.get("/admin/problems") == []

    site.wait(lambda: all(map(is_whole, site.hosts)), "all hosts are healthy")
    for host in site.hosts:
        site.order(host)
        assert len(host.get("/orders/ada")) == site.orders


@pytest.mark.drill("not-joined", "no-leader")
def test_a_name_on_loopback_and_a_name_with_a_new_ip_address(site):
    a, b, c = site.hosts
    a.options["leader_priority"] = 1
    own_ips = {"a": ["fe80::1", a.ip], "b": ["127.0.1.1"]}  # as on systemd's and Debian's hosts
    publish_names(site, **own_ips)
    site.install(a)
    b.install()
    advice = site.wait_for_message(b, "not-joined", "listens only on 127.0.1.1", "b.test resolves")
    assert f'Restart it with listen="{EVERYWHERE}"' in advice
    assert "firewall" not in advice
    b.options["listen"] = EVERYWHERE
    b.restart()
    site.call(b, "GET", "/health/serving")
    site.install(c)
    assert_whole(site)

    old_ip = c.ip
    c.renumber()
    publish_names(site, **own_ips)
    advice = site.wait_for_message(c, "no-leader: ", f"only on {old_ip}", f"resolves to {c.ip}")
    assert "Restart it" in advice
    assert "firewall" not in advice
    c.restart()
    assert_whole(site)

    b.renumber()  # it listens on all addresses, so it needs no restart
    publish_names(site, **own_ips)
    site.order(b)
    assert_whole(site)
