"""Standard input and files that kvctl rejects before it sends a request."""

import pytest

from kvstore.cli.kvctl.txn import parse_request
from tests.interop import free_ports
from tests.kvstore.cli.kvctl.running import kvctl, start_kvctl

SCRIPT = 'version("a") = "0"\n\nput a 1\n\nget a\n\n'


@pytest.fixture
def unused():
    return {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{free_ports(1)[0]}"}


@pytest.fixture
def huge(tmp_path):
    with (tmp_path / "huge").open("wb+") as file:
        file.truncate(3 * 2**30)
        yield file


@pytest.mark.parametrize("command", ["txn", "watch -i", "user add ann --interactive=false"])
def test_utf_16_is_explained(unused, command):
    done = kvctl(command.split(), unused, SCRIPT.encode("utf-16"))
    assert done.status == 3
    assert b"standard input: line 1 is not UTF-8: save the text as UTF-8" in done.stderr


@pytest.mark.parametrize(
    ("lines", "block"), [(1, b"compares"), (3, b"success requests"), (5, b"failure requests")]
)
def test_a_missing_empty_line_is_explained(unused, lines, block):
    done = kvctl(["txn"], unused, "".join(SCRIPT.splitlines(keepends=True)[:lines]).encode())
    assert done.status == 3
    assert b"EOF: the input ends without the empty line after the " + block in done.stderr


def test_escapes_in_a_transaction_are_bytes():
    put = parse_request(r'put "\xff\x00" "\xfe ä"').request_put
    assert (put.key, put.value) == (b"\xff\0", b"\xfe \xc3\xa4")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["put a", "set a", "txn"])
def test_huge_input_is_rejected(unused, huge, command):
    with start_kvctl(command.split(), unused, huge.fileno()) as process:
        _, error = process.communicate(timeout=60)
    assert process.returncode == 3
    assert error.endswith(b"has more than 268435456 bytes: check that it is the right file\n")


def test_a_huge_certificate_file_is_rejected(unused, huge):
    done = kvctl(["get", "a", f"--cacert={huge.name}"], unused)
    assert done.status == 1
    assert b"more than 16777216 bytes" in done.stderr
    assert huge.name.encode() in done.stderr
