import pytest

from consensus.errors import ConfigError
from consensus.runtime.net.addresses import join_address, split_address, split_members


@pytest.mark.parametrize(("text", "parts"), [("a.b:1", ("a.b", 1)), ("[::1]:80", ("::1", 80))])
def test_addresses(text, parts):
    assert split_address(text) == parts
    assert join_address(*parts) == text


@pytest.mark.parametrize("text", ["", "80", "a:", "a:65536", "a:-1", "a:²", "http://a:1"])
@pytest.mark.parametrize("listen", [False, True])
def test_wrong_addresses(text, listen):
    with pytest.raises(ConfigError, match="host:port"):
        split_address(text, listen=listen)


@pytest.mark.parametrize(("text", "parts"), [(":1", ("", 1)), ("a:0", ("a", 0))])
def test_only_a_listener_may_leave_host_or_port_open(text, parts):
    assert split_address(text, listen=True) == parts
    with pytest.raises(ValueError, match="host:port"):
        split_address(text)


def test_members():
    assert split_members(" a=x:1, a = y:2,,", "--flag") == [("a", "x:1"), ("a", "y:2")]
    for item in ("a", "a=", "=x:1"):
        with pytest.raises(ConfigError, match=f"--flag: expected NAME=PEER_URL, got '{item}'"):
            split_members(f"b=y:1,{item}", "--flag")
