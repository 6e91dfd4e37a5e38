"""Go's flag syntax; tests/differential/commands compares it with the real programs."""

import pytest

from kvstore.cli.kvctl.app import program
from kvstore.cli.kvctl.arguments import normalize


@pytest.mark.parametrize(
    ("api", "given", "expected"),
    [
        ("3", "--data-dir get snap rest f", "snapshot restore --data-dir get f"),
        ("3", "-wjson --hex --limit=1 get a", "-wjson --hex get --limit=1 a"),
        ("3", "del a --prefix --prefix=false", "del a"),
        ("3", "del a --prefix=0 --prefix=T", "del a --prefix"),
        ("3", "--no-hex get a --hex=false", "--no-hex get a --no-hex"),
        ("3", "--password --hex=1 put -- -w=a b", "--password --hex=1 put -- -w=a b"),
        ("3", "put prefix=1 hex", "put prefix=1 hex"),
        ("3", "--prefix del a", "--prefix del a"),
        ("3", "get a --limit", "get a --limit"),
        ("2", "-peers=h:1 ls -recursive -rp", "--endpoints=h:1 ls -r -rp"),
        ("2", "set /a -5 --ttl -1 b -- -c", "set /a --ttl -1 -- -5 b -c"),
        ("3", "mk /a -.5", "mk /a -- -.5"),
        ("3", "put /a -5", "put /a -5"),
        ("3", "lock a find -user ann", "lock a find -user ann"),
        ("3", "watch a --password=--", "watch a --password=--"),
        ("3", "--prefix --user=a --user=b del a", "del --prefix --user=a --user=b a"),
    ],
)
def test_translation(api, given, expected):
    assert normalize(program(api), given.split(), is_v2=api == "2") == expected.split()
