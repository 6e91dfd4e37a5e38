"""The pages "Keys" and "Watch" in a browser."""

from __future__ import annotations

import json

import pytest

from tests.kvstore.console.members import b64
from tests.kvstore.console.tab import named

pytestmark = [pytest.mark.slow, pytest.mark.xdist_group("console-keys")]


def test_tree_loads_lazily_and_follows_the_keyboard(member, tab):
    member.put_all({f"/jobs/{n:03}": f"job {n}" for n in range(230)} | {"/a/b": ""})
    tab.open(member.url, "keys")
    tab.see_all(".row span", ["/a/", "/jobs/"])
    tab.press("/", "Tab", "Tab", "Tab")
    assert tab.focused().startswith("/a/")
    tab.press("ArrowDown", "ArrowRight")
    tab.see("Load more")
    assert len(tab.texts(".row")) < 230
    tab.press("End", "Enter")
    tab.see("229", ".row")
    tab.press("End", "ArrowUp", "Enter")
    tab.see("job 228", ".value")
    tab.press("ArrowLeft", "ArrowLeft")
    tab.see_all(".row span", ["/a/", "/jobs/"])


def test_search(member, tab):
    member.put_all({"/a/Port": "1", "/b": "port", "port/c": ""})
    tab.open(member.url, "keys")
    for mode, found in (
        ("keys", ["/a/Port", "port/c"]),
        ("values", ["/a/Port", "/b", "port/c"]),
        ("prefix", ["port/c"]),
    ):
        tab.choose("Search mode", mode)
        tab.type("Search text", "port")
        tab.press("Enter")
        tab.see_all(".results a", found)


def test_binary_key_is_created_but_not_replaced(member, tab):
    tab.open(member.url, "keys")
    tab.click("New key")
    tab.type("Key", r"键\xff\\")
    tab.click("Hex")
    tab.type("Value", "00 f")
    tab.click("Create")
    tab.see("two hexadecimal digits")
    tab.type("Value", "0x00, FF\n41")
    tab.confirm("Create")
    tab.see("00 ff 41", ".value")
    tab.see_all(".row span", [r"键\xff\\"])
    tab.click("New key")
    tab.type("Key", r"键\xff\\")
    tab.click("Create")
    tab.see("exists already")
    assert member.pairs() == {"键".encode() + b"\xff\\": b"\0\xffA"}


def test_editor_keeps_every_byte(member, tab):
    tab.open(member.url, "keys")
    values = [b"a\r\nb\r\n", b"a\rb\n", b"\xef\xbb\xbf\nx ", b'{"a": 1.0}', bytes(range(256))]
    for value in map(b64, values):
        assert tab.run("value", f"btoa(m.valueEditor(atob('{value}')).read())") == value
        assert tab.run("bytes", f"btoa(m.unescapeBytes(m.escapeBytes(atob('{value}'))))") == value
    value = {"b": [2**63 + 1, {}, []], "1": 'x\\", {y: ['}
    indented = tab.run("format", f"m.indentJson({json.dumps(json.dumps(value))})")
    assert indented == json.dumps(value, indent=2)


def test_concurrent_change_is_not_overwritten_unseen(member, tab):
    lease = member.grant()
    member.put("key", "first", lease)
    tab.open(member.url, "keys?key=key")
    tab.click("Edit")
    tab.type("Value", "mine")
    tab.click("Leases")
    tab.see("1 lease")
    member.put("key", "theirs", lease)
    tab.click("key")
    tab.click("Save")
    tab.see_all(".diff > *", ["- theirs", "+ mine"])
    assert member.pairs() == {b"key": b"theirs"}
    tab.click("Overwrite")
    tab.see("mine", ".value")
    assert member.call("kv/range", key=b64("key"))["kvs"][0]["lease"] == str(lease)


def test_deleted_key_is_restored_from_its_history(member, tab):
    member.put("key", "compacted")
    revision = member.put("key", '{"a":1,"b":2,"c":3}')
    member.put("key", '{"a":0,"b":2,"c":4}')
    member.call("kv/compaction", revision=revision)
    tab.open(member.url, "keys?key=key")
    tab.click("Delete")
    tab.confirm("Delete")
    tab.see("does not exist")
    tab.click("History")
    tab.see("Older history was compacted")
    tab.see_all("del, ins", ['-   "a": 1,', '+   "a": 0,', '-   "c": 3', '+   "c": 4'])
    tab.click(f"Restore revision {revision}")
    tab.confirm("Restore")
    assert member.pairs() == {b"key": b'{"a":1,"b":2,"c":3}'}
    tab.click("Search before its creation")
    tab.see("Deleted", ".badge")


def test_prefix_is_deleted_only_as_it_was_counted(member, tab):
    member.put_all({"a/1": "", "a0": ""})
    tab.open(member.url, "keys?prefix=a/")
    tab.click("Delete all")
    tab.see("Delete 1 key?")
    member.put("a/2")
    tab.click("Delete")
    tab.see("Nothing was deleted")
    tab.press("Escape")
    tab.click("Delete all")
    tab.confirm("Delete")
    assert member.pairs() == {b"a0": b""}


def test_export_and_import(member, tab):
    pairs = {b"%d" % n: "wert ä\r\n".encode() for n in range(120)} | {b"\xff": b"\0\xfe", b"": b""}
    member.put_all({b"old/" + key: value for key, value in pairs.items()} | {"new/7": "kept"})
    tab.open(member.url, "keys?prefix=old/")
    tab.click("Export")
    file = tab.download("Export", "old-*.json")
    file.write_text(file.read_text("utf-8"), "utf-8-sig")
    for overwrite, expected in ((False, pairs | {b"7": b"kept"}), (True, pairs)):
        tab.click("Import")
        tab.upload(file)
        tab.see("The file has 122 keys")
        tab.type("Prefix", "new/")
        if overwrite:
            tab.click("Overwrite existing keys")
        tab.confirm("Import")
        assert {k[4:]: v for k, v in member.pairs().items() if k.startswith(b"new/")} == expected


def test_a_folder_lists_its_entries_below_breadcrumbs(member, tab):
    member.put_all({f"/a/b/{n:03}": "" for n in range(401)} | {"/a/<i>": ""})
    tab.open(member.url, "keys?prefix=/a/")
    tab.see_all(".entries a", ["<i>", "b/"])
    tab.see("401 keys", ".entries")
    tab.click("b/", ".entries a")
    for button, shown in (("Next", "200"), ("Next", "400"), ("Previous", "399")):
        tab.click(f"{button} page")
        tab.see(shown, ".entries")
    tab.click("200", ".entries a")
    tab.see_all(".breadcrumbs li", ["All keys", "/a/", "b/", "200"])
    tab.click("/a/", ".breadcrumbs a")
    tab.see_all(".entries a", ["<i>", "b/"])


@pytest.mark.parametrize("secure", [True, False])
def test_copy_buttons(member, tab, secure):
    member.put("a/ä", "one\ntwo")
    tab.page.call(
        "Browser.grantPermissions", permissions=["clipboardReadWrite", "clipboardSanitizedWrite"]
    )
    tab.open(member.url, "keys?key=a/ä")
    tab.page.evaluate("void (window.board = navigator.clipboard)")
    if not secure:  # as with http:// on another host
        tab.page.evaluate("delete Navigator.prototype.clipboard")
    for what, text in (("key", "a/ä"), ("value", "one\ntwo")):
        tab.see("Copy value")
        click = named("button", f"Copy {what}") + ".click()"
        tab.page.call("Runtime.evaluate", expression=click, userGesture=True)
        tab.see(f"Copied the {what}")
        assert tab.run("dom", "board.readText()") == text


def test_import_previews_the_resulting_keys(member, tab, tmp_path):
    tab.open(member.url, "keys")
    tab.click("Import")
    for other, shown in (("app/a", "Two keys would have"), ("b", "/staging/app/a\n/staging/b")):
        file = tmp_path / other[0]
        file.write_text(json.dumps({"keys": [{"key": k, "value": ""} for k in ("/app/a", other)]}))
        tab.upload(file)
        tab.see_all("dialog pre", [f"/app/a\n{other}"])
        tab.type("Prefix", "/staging/")
        tab.see(shown, "dialog")
    tab.confirm("Import")
    assert set(member.pairs()) == {b"/staging/app/a", b"/staging/b"}


def test_import_checks_the_whole_file_first(member, tab, tmp_path):
    tab.open(member.url, "keys")
    tab.click("Import")
    entry = '{"key": "a", "value": ""}'
    for message, content in {
        "not JSON": b"a=b",
        "not UTF-8": b'"\xe4"',
        'no list "keys"': b"null",
        "Save it as UTF-8": '{"keys": []}'.encode("utf-16"),
        "a appears twice": f'{{"keys": [{entry}, {entry}]}}'.encode(),
        '"value" must be a string': b'{"keys": [{"key": "a", "value": 1}]}',
        "has 1 key": b'\xef\xbb\xbf{"kvs": [{"key": "YQ==", "value": "Yg=="}]}\r\n',
    }.items():
        (tmp_path / message).write_bytes(content)
        tab.upload(tmp_path / message)
        tab.see(message)
    tab.confirm("Import")
    assert member.pairs() == {b"a": b"b"}


def test_watch_resumes_without_a_gap_and_reports_compaction(member, tab):
    tab.open(member.url, "watch?prefix=a/")
    tab.see("Live")
    member.put_all({"a/1": "one", "b": "other"})
    tab.see("1 event")
    tab.click("Pause")
    member.put("a/2")
    revision = member.delete("a/1")
    tab.click("Resume")
    tab.see_all("[data-label=Key]", ["a/1", "a/2", "a/1"])
    assert tab.texts("td .badge") == ["Delete", "Put", "Put"]
    member.call("kv/compaction", revision=revision)
    tab.type("From revision", "1")
    tab.click("Start")
    tab.see("was compacted")
