"""Releases are compared by their numbers. As strings, "0.10" would come before "0.9"."""

from itertools import combinations

from consensus import __version__
from consensus.runtime.releases import (
    NEWEST_RELEASE,
    RELEASES,
    is_at_least,
    parse_release,
    release_name,
)
from consensus.transport.handshake import release_refusal


def test_the_version_belongs_to_the_newest_release():
    assert parse_release(__version__) == NEWEST_RELEASE


def test_a_number_can_have_two_digits():
    assert (parse_release("0.10.0"), release_name((0, 10))) == ((0, 10), "0.10")


def test_names_are_in_the_order_of_their_releases():
    for earlier, later in combinations(map(release_name, RELEASES), 2):
        assert parse_release(earlier) < parse_release(later)
        assert is_at_least(f"{later}.0", earlier)
        assert not is_at_least(f"{earlier}.11", later)


def test_a_peer_needs_at_least_the_active_release():
    assert release_refusal("b", "0.13.0", "0.12") == ""
    assert release_refusal("b", "0.13.0", "0.13") == ""
    assert "the group has activated 0.13" in release_refusal("b", "0.12.0", "0.13")
