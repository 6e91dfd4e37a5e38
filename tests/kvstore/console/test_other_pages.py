"""Leases, locks and access in a browser, and what holds for all pages."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from tests.kvstore.console.members import PASSWORD, TIMEOUT_S, Members, b64

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console-pages")]


def test_leases(member, tab):
    tab.open(member.url, "leases")
    tab.click("Grant lease")
    tab.type("Time to live in seconds", "5400")
    tab.confirm("Grant")
    lease = int(member.call("lease/leases")["leases"][0]["ID"])
    member.put("leased", lease=lease)
    tab.click(f"Renew {lease:x}")
    tab.see("Renewed for 1 h 30 min")
    tab.see("leased", "td")
    tab.click(f"Revoke {lease:x}")
    tab.confirm("Revoke")
    tab.see("No leases")
    assert member.pairs() == {}


def test_released_lock_goes_to_its_waiter(member, tab):
    member.call("lock/lock", name=b64("job"), lease=member.grant(id=0xB))
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(member.call, "lock/lock", name=b64("job"), lease=member.grant(id=0xA))
        tab.open(member.url, "locks")
        tab.see_all("[data-label=Key]", ["job/b", "job/a"])
        tab.click("Release job")
        tab.confirm("Release")
        assert waiter.result(TIMEOUT_S)["key"] == b64("job/a")
    tab.see("0 waiters")


def test_users_and_roles(member, tab):
    tab.open(member.url, "access")
    tab.click("Add role")
    tab.type("Name", "app")
    tab.confirm("Add")
    tab.click("Grant permission to app")
    tab.choose("Access", "READWRITE")
    tab.type("Key", "app/")
    tab.confirm("Grant")
    permission = {"permType": "READWRITE", "key": b64("app/"), "range_end": b64("app0")}
    assert member.call("auth/role/get", role="app")["perm"] == [permission]
    for name in ("app", "root"):
        tab.click("Add user")
        for label in ("Name", "Password", "Repeat password"):
            tab.type(label, name)
        tab.confirm("Add")
        tab.click(f"Roles of {name}")
        tab.click(name)
        tab.confirm("Save")
        assert member.call("auth/user/get", name=name)["roles"] == [name]
    tab.click("Password of root")
    tab.type("Password", PASSWORD)
    tab.click("Change")
    tab.see("passwords differ")
    tab.type("Repeat password", PASSWORD)
    tab.confirm("Change")
    tab.click("Enable authentication")
    tab.click("Enable")
    tab.sign_in("root")
    tab.see("Authentication on")
    tab.click("Revoke prefix app/ from app")
    tab.confirm("Revoke")
    tab.see("None", "[data-label=Permissions]")
    for kind in ("user", "role"):
        tab.click(f"Delete {kind} app")
        tab.confirm("Delete")
    tab.see_all("td strong", ["root"])
    tab.click("Disable authentication")
    tab.confirm("Disable")
    tab.see("Authentication off")


def test_user_sees_only_permitted_keys(member, tab):
    member.put_all({"/t/a/key": "readable", "/t/b/key": "", "/t/c/key": "", "/secret": ""})
    member.add_user("app", {"/t/a/": "READ", "/t/c/": "READWRITE"})
    member.enable_auth()
    tab.open(member.url, "keys?key=/t/a/key")
    tab.type("User", "app")
    tab.press("Enter")
    tab.see("invalid user ID or password")
    tab.sign_in("app")
    tab.see_all(".row span", ["/t/", "a/", "key", "c/"])
    assert tab.texts(".row small") == ["2", "1", "1"]
    tab.see("readable", ".value")
    assert "Edit" not in tab.texts("button")
    tab.go("keys?key=/t/c/key")
    tab.see("Edit", "button")
    tab.go("watch")
    tab.see("Live")
    for key in ("/t/b/new", "/t/c/new"):
        member.put(key)
    tab.see_all("[data-label=Key]", ["/t/c/new"])
    member.call("auth/user/delete", name="app")
    tab.see("Sign in", "dialog")


def test_markup_is_text_and_pages_fit_a_phone(member, tab):
    markup = "<img id=markup src=x onerror=document.title=1>" + "w" * 80
    key = f"{markup}/7"
    revision = member.put(key, markup, member.grant(id=7))
    member.add_user(markup, {f"{markup}/": "READ"})
    tab.resize(360, 700)
    tab.open(member.url)

    def check(text, selector):
        tab.see(text, selector)
        assert tab.texts("#markup") == []
        assert tab.page.evaluate("document.documentElement.scrollWidth") <= 360, selector
        nodes = tab.page.call("Accessibility.getFullAXTree")["nodes"]
        controls = {"button", "link", "textbox", "searchbox", "combobox", "treeitem"}
        assert all(node["name"]["value"] for node in nodes if node["role"]["value"] in controls)

    check("Leader", "td")
    tab.go(f"keys?key={quote(key)}")
    check(markup, ".value")
    tab.click("History")
    check(markup, ".diff")
    for page, column in (("leases", "Keys"), ("locks", "Key"), ("access", "Permissions")):
        tab.go(page)
        check(markup, f"[data-label={column}]")
    tab.go("watch")
    tab.type("From revision", str(revision))
    tab.click("Start")
    check(markup, "[data-label=Value]")


def test_theme_follows_the_system_until_one_is_chosen(member, tab):
    tab.open(member.url)
    background = "getComputedStyle(document.body).backgroundColor"
    tab.page.prefer("dark")
    dark = tab.page.evaluate(background)
    tab.page.prefer("light")
    assert tab.page.evaluate(background) != dark
    tab.choose("Theme", "dark")
    tab.open(member.url)
    assert tab.page.evaluate(background) == dark


def test_read_only_console_offers_no_changes(tab, tmp_path):
    with Members(tmp_path, flags=["--ui=read-only"]) as member:
        member.put("lock/7", "stored", member.grant(id=7))
        member.add_user("app", {"a/": "READ"})
        tab.open(member.url)
        offered = set()
        for page, text in {
            "cluster": "Healthy",
            "keys?key=lock/7": "stored",
            "leases": "1 lease",
            "locks": "Holder",
            "access": "prefix a/",
        }.items():
            tab.go(page)
            tab.see(text)
            offered.update(tab.texts("main button:not([aria-pressed])"))
        offered -= {"Copy key", "Copy value"}
    assert offered == {"Download snapshot", "Refresh", "Export", "Search", "Find"}
