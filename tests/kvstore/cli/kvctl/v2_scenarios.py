"""Commands of the v2 API, and their output in a comparable form."""

from __future__ import annotations

import re
from collections.abc import Sequence

from tests.kvstore.cli.kvctl.running import Output

SCENARIOS: dict[str, list[tuple[str, ...]]] = {
    "files": [
        ("set", "/a", "1"),
        ("set", "/a", "2"),
        ("get", "/a"),
        ("get", "a"),
        ("get", "/a/"),
        ("get", "/x"),
        ("rm", "/a"),
        ("rm", "/a"),
        ("mk", "/a", "1"),
        ("mk", "/a", "2"),
        ("update", "/a", "3"),
        ("update", "/x", "3"),
        ("get", "/a"),
        ("set", "--", "/dash", "-v"),
        ("set", "/negative", "-5"),
        ("update", "/negative", "-1.5", "--ttl", "900"),
        ("--timeout", "0", "get", "/negative"),
        ("set", "/sp ace", "v w"),
        ("get", "/sp ace"),
        ("rm", "--dir", "/a"),
        ("rm", "-r", "/dash"),
    ],
    "tutorial": [
        ("set", "/config/title", "tizi365"),
        ("set", "/config/name", "tizi365"),
        ("get", "/config/name"),
        ("set", "foo", "bar"),
        ("rm", "foo"),
        ("rm", "foo"),
    ],
    "conditions": [
        ("set", "/s", "1", "--swap-with-value", "2"),
        ("set", "/s", "1"),
        ("set", "/s", "2", "--swap-with-value", "9"),
        ("set", "/s", "2", "--swap-with-value", "1"),
        ("set", "/s", "3", "--swap-with-index", "1"),
        ("rm", "/s", "--with-value", "9"),
        ("rm", "/s", "--with-index", "1"),
        ("rm", "/s", "--with-value", "2"),
        ("rm", "/s", "--with-value", "2"),
    ],
    "directories": [
        ("mkdir", "/d"),
        ("mkdir", "/d"),
        ("ls",),
        ("ls", "/d"),
        ("ls", "-p"),
        ("set", "/d/k", "v"),
        ("set", "/d/e/f", "v2"),
        ("ls", "/"),
        ("ls", "/d"),
        ("ls", "-r"),
        ("ls", "-r", "-p"),
        ("ls", "--sort", "/d"),
        ("ls", "/x"),
        ("ls", "/d/k"),
        ("get", "/d"),
        ("get", "/d/e"),
        ("set", "/d", "x"),
        ("mk", "/d", "x"),
        ("mk", "/d/e", "x"),
        ("update", "/d", "x"),
        ("set", "/d/k/below", "x"),
        ("mk", "/d/k/below", "x"),
        ("mkdir", "/d/k/below"),
        ("mkdir", "/d/k"),
        ("rm", "/d"),
        ("rmdir", "/d"),
        ("rm", "--dir", "/d"),
        ("rm", "-r", "/d"),
        ("rm", "-r", "/d"),
        ("mkdir", "/d2"),
        ("rmdir", "/d2"),
        ("rmdir", "/d2"),
        ("setdir", "/d3"),
        ("updatedir", "/d3"),
        ("updatedir", "/nodir"),
        ("rm", "/d3"),
        ("rm", "--dir", "/d3"),
        ("ls",),
    ],
    "root": [
        ("set", "/", "v"),
        ("mk", "/", "v"),
        ("rm", "/"),
        ("rm", "-r", "/"),
        ("mkdir", "/"),
        ("ls", "/"),
    ],
    "arguments": [
        ("set",),
        ("get",),
        ("rm",),
        ("mk",),
        ("mkdir",),
        ("update",),
        ("watch",),
        ("exec-watch",),
        ("exec-watch", "/x"),
    ],
    "ttl": [
        ("set", "/t", "1", "--ttl", "100"),
        ("get", "/t"),
        ("mkdir", "/dt", "--ttl", "100"),
        ("updatedir", "/dt", "--ttl", "50"),
        ("ls", "-p"),
        ("rm", "/t"),
        ("rmdir", "/dt"),
    ],
}


def comparable(command: Sequence[str], output: Output) -> tuple[list[bytes], bytes, int]:
    lines = output.stdout.splitlines()
    errors = re.sub(rb"\[\d+\]$", b"[INDEX]", output.stderr.strip())
    errors = re.sub(rb"\[(\d+) != \d+\]", rb"[\1 != INDEX]", errors)
    return (sorted(lines) if command[0] == "ls" else lines), errors, output.status
