"""Peer URLs are compared as addresses."""

import pytest

from consensus.errors import ConfigError
from kvstore.flags.members import parse_members, same_addresses
from kvstore.flags.urls import parse_urls


@pytest.mark.parametrize(
    ("first", "second"), [("[::1]", "[0:0:0:0:0:0:0:01]"), ("127.0.0.1", "[::FFFF:7f00:1]")]
)
def test_two_spellings_are_one_address(first, second):
    urls = parse_urls(f"http://{first}:1", "flag")
    assert same_addresses(urls, parse_urls(f"http://{second}:1", "flag"))
    assert not same_addresses(urls, parse_urls(f"http://{second}:2", "flag"))
    with pytest.raises(ConfigError, match="belongs to both"):
        parse_members(f"a=http://{first}:1,b=http://{second}:1", "flag")
