from __future__ import annotations

import pytest

from tests.chaos.report.browser import chromium
from tests.interop import require_program
from tests.kvstore.console.members import Members, b64
from tests.kvstore.console.tab import Tab


@pytest.fixture(scope="module")
def running_member(tmp_path_factory):
    # The low limit makes imports split their transactions.
    with Members(tmp_path_factory.mktemp("member"), flags=["--max-txn-ops=40"]) as member:
        yield member


@pytest.fixture
def member(running_member):
    """One member without keys, leases, history and users."""
    yield (member := running_member)
    if member.token:
        member.sign_in("root")
        member.call("auth/disable")
        member.token = ""
    for name in member.call("auth/user/list").get("users", []):
        member.call("auth/user/delete", name=name)
    for role in member.call("auth/role/list").get("roles", []):
        member.call("auth/role/delete", role=role)
    for lease in member.call("lease/leases").get("leases", []):
        member.call("lease/revoke", **lease)
    member.call("kv/deleterange", key=b64("\0"), range_end=b64("\0"))
    member.put("cleanup")
    member.call("kv/compaction", revision=member.delete("cleanup"), physical=True)


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    directory = tmp_path_factory.mktemp("browser")
    with chromium(require_program("chromium"), directory) as page:
        yield Tab(page, directory)


@pytest.fixture
def tab(browser):
    """A tab that must neither raise exceptions nor load anything from another host."""
    browser.page.events.clear()
    browser.resize(1240, 900)
    yield browser
    browser.page.evaluate("sessionStorage.clear(); localStorage.clear()")
    browser.leave()
    assert browser.errors() == []
    requests = [url for url in browser.page.requests() if url.startswith("http")]
    assert [url for url in requests if "://127.0.0.1:" not in url] == []
