"""The console's HTTP interface, without a browser."""

from __future__ import annotations

import base64
import random
from collections import Counter

import pytest

from kvstore.console.app import WRITES
from kvstore.console.scan import prefix_end
from tests.kvstore.console.members import CONSOLE_HEADERS, Members, b64

pytestmark = pytest.mark.xdist_group("console-app")

PUT = {"success": [{"request_put": {"key": b64("written")}}]}
ALL_KEYS = [[b64("\0"), b64("\0")]]


def read_all(member, operation, prefix=b"", **fields):
    entries, start = [], b64(prefix or "\0")
    while start:
        ranges = [[start, b64(prefix_end(prefix))]]
        page = member.console(operation, prefix=b64(prefix), ranges=ranges, **fields).json()
        entries += [entry | {"key": base64.b64decode(entry["key"])} for entry in page["entries"]]
        start = page["next"]
    return entries


@pytest.mark.slow
def test_files_have_a_policy_and_are_revalidated(member):
    page = member.request("GET", "/ui", follow_redirects=True)
    assert (page.status_code, page.url.path) == (200, "/ui/")
    assert "default-src 'none'" in page.headers["content-security-policy"]
    again = member.request("GET", "/ui/", headers={"if-none-match": page.headers["etag"]})
    assert again.status_code == 304
    assert member.request("GET", "/ui/%2e%2e/app.py").status_code == 404
    assert member.request("POST", "/ui/main.js").status_code == 405


@pytest.mark.parametrize(
    ("method", "headers"),
    [
        ("POST", {}),
        ("GET", CONSOLE_HEADERS),
        ("OPTIONS", {"origin": "http://other.test", "access-control-request-method": "POST"}),
        ("POST", CONSOLE_HEADERS | {"origin": "http://other.test"}),
        ("POST", CONSOLE_HEADERS | {"origin": "null"}),
        ("POST", CONSOLE_HEADERS | {"sec-fetch-site": "cross-site"}),
        ("POST", CONSOLE_HEADERS | {"sec-fetch-site": "same-site"}),
    ],
)
def test_cross_site_requests_are_refused(running_member, method, headers):
    response = running_member.request(method, "/ui/api/kv/txn", json=PUT, headers=headers)
    assert response.status_code == 403
    assert "access-control-allow-origin" not in response.headers
    assert running_member.pairs() == {}


def test_own_page_is_accepted_also_behind_a_proxy(member):
    proxied = {"origin": "https://proxy.test", "sec-fetch-site": "same-origin"}
    for headers in ({"origin": member.url}, proxied):
        response = member.request(
            "POST", "/ui/api/kv/txn", json=PUT, headers=CONSOLE_HEADERS | headers
        )
        assert response.json()["succeeded"]


@pytest.mark.parametrize(
    ("operation", "body", "message"),
    [
        ("children", "[", "not JSON"),
        ("children", "[]", "not a JSON object"),
        ("children", '{"prefix": "?"}', "prefix: expected base64"),
        ("search", '{"ranges": [1]}', "ranges: expected pairs"),
        ("export", '{"revision": 1e999}', "revision: expected a whole number"),
        ("move-leader", '{"id": -1}', "out of range"),
        ("defragment", '{"id": 1}', "member not found"),
        ("last-deletion", "{}", "key is not provided"),
        ("kv/put", "{}", "no such operation"),
    ],
)
def test_invalid_requests_name_their_cause(running_member, operation, body, message):
    path = f"/ui/api/{operation}"
    response = running_member.request("POST", path, content=body, headers=CONSOLE_HEADERS)
    assert response.is_client_error
    assert message in response.json()["message"]


@pytest.mark.slow
def test_tree_contains_every_key_once_with_correct_counts(member):
    rng = random.Random(1)
    keys = {bytes(rng.choices(b"/0a\0\xff", k=rng.randint(1, 3))) for _ in range(80)}
    keys |= {b"/wide/%d" % number for number in range(450)}
    member.put_all(dict.fromkeys(keys, ""))

    def walk(prefix):
        found = []
        for entry in read_all(member, "children", prefix):
            below = walk(entry["key"]) if entry["count"] else [entry["key"]]
            assert len(below) == (entry["count"] or 1)
            found += below
        return found

    assert walk(b"") == sorted(keys)


def test_search_ignores_case_and_continues(member):
    member.put_all({f"Ärger/{number}": "" for number in range(250)} | {"other": "ÄRGER"})
    assert len(read_all(member, "search", text=b64("ärger"))) == 250
    assert len(read_all(member, "search", text=b64("ärger"), values=True)) == 251


def test_export_reads_one_revision(member):
    revision = member.put("a", "old")
    member.put_all({"a": "new", "b": "new"})
    assert read_all(member, "export", revision=revision) == [{"key": b"a", "value": b64("old")}]


def test_deletions_are_found_back_to_the_compaction(member):
    revisions = [(member.put("key"), member.delete("key")) for _ in range(3)]
    member.call("kv/compaction", revision=revisions[1][0])
    found = [
        member.console("last-deletion", key=b64("key"), before=before).json()["revision"]
        for before in (2**60, revisions[2][0], revisions[1][0])
    ]
    assert found == [revisions[2][1], revisions[1][1], 0]


@pytest.mark.slow
def test_leases_are_listed_in_pages(member):
    ids = [member.grant() for _ in range(55)]
    pages = [member.console("leases", page=page).json() for page in (0, 7)]
    assert Counter(int(lease["id"]) for page in pages for lease in page["leases"]) == Counter(ids)


@pytest.mark.slow
def test_operations_have_the_permissions_of_their_user(member):
    for folder, lease in (("mine", 9), ("mine", 3), ("secret", 5)):
        member.put(f"{folder}/lock/{lease}", lease=member.grant(id=lease))
    member.add_user("reader", {"mine/": "READ"})
    member.enable_auth()
    fields = {"ranges": ALL_KEYS, "key": b64("secret/lock/5")}
    member_id = member.ids()["kvstore0"]
    member.sign_in("reader")
    for operation in ("children", "search", "export", "last-deletion", "leases", "locks"):
        assert member.console(operation, **fields).status_code == 403, operation
    for operation in ("snapshot", "defragment", "move-leader"):
        assert member.console(operation, id=member_id).status_code == 403, operation
    (lock,) = member.console("locks", ranges=[[b64("mine/"), b64("mine0")]]).json()["locks"]
    assert [entry["lease"] for entry in lock["queue"]] == ["9", "3"]
    member.token = "unknown.1"
    assert member.console("members").status_code == 401


@pytest.mark.slow
def test_read_only_mode_refuses_all_changes(tmp_path):
    with Members(tmp_path, flags=["--ui=read-only"]) as member:
        member.put("key")
        for operation in WRITES:
            assert "read-only" in member.console(operation, **PUT).json()["message"]
        assert [entry["key"] for entry in read_all(member, "children")] == [b"key"]


@pytest.mark.slow
def test_console_can_be_disabled(tmp_path):
    with Members(tmp_path, flags=["--ui=off"]) as member:
        assert member.request("GET", "/ui/").status_code == 404
        assert member.console("session").status_code == 404


@pytest.mark.slow
def test_certificates_give_no_permissions_on_other_members(tmp_path):
    flags = ["--client-cert-auth", f"--trusted-ca-file={tmp_path}/tls/authority.pem"]
    cluster = Members(tmp_path, 2, flags, tls=True)
    cluster.context.load_cert_chain(*cluster.authority.sign("root"))
    with cluster:
        other = cluster.ids()["kvstore1"]
        cluster.add_user("kvstore0", {})  # the name in the first member's certificate
        cluster.call("auth/user/grant", user="kvstore0", role="root")
        cluster.add_user("reader", {})
        cluster.enable_auth()
        assert cluster.console("defragment", id=other).json() == {}
        cluster.sign_in("reader")
        assert cluster.console("defragment", id=other).status_code == 403
        cluster.token = ""
        assert "user name is empty" in cluster.console("defragment", id=other).text
