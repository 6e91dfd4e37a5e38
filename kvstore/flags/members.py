"""Parses lists of members in the format of ``--initial-cluster``, and compares their URLs."""

from __future__ import annotations

import socket
from collections.abc import Sequence

from consensus.errors import ConfigError
from consensus.runtime.net.addresses import is_ip_address, split_members
from kvstore.flags.urls import Url, normal_host, parse_urls

Members = dict[str, tuple[Url, ...]]
"""The peer URLs of each member, by its name."""


def parse_members(text: str, flag: str) -> Members:
    """Parse "NAME=URL,NAME=URL,..."; a member with several URLs occurs several times."""
    pairs: dict[str, list[str]] = {}
    for member, url_text in split_members(text, f"--{flag}"):
        pairs.setdefault(member, []).append(url_text)
    members = {member: parse_urls(",".join(urls), flag) for member, urls in pairs.items()}
    owners: dict[str, str] = {}
    for member, urls in members.items():
        for url in urls:
            if (owner := owners.setdefault(url.normal_address, member)) != member:
                raise ConfigError(f"--{flag}: {url.text} belongs to both {owner} and {member}")
    return members


def same_address(first: Url, second: Url) -> bool:
    """Whether two URLs have the same address, if necessary after resolving their host names."""
    if first.normal_address == second.normal_address:
        return True
    if first.is_unix or second.is_unix or first.port != second.port:
        return False
    return not _resolve(first.host).isdisjoint(_resolve(second.host))


def same_addresses(first: Sequence[Url], second: Sequence[Url]) -> bool:
    """Whether two lists have the same addresses in any order; see ``same_address``."""
    if {url.normal_address for url in first} == {url.normal_address for url in second}:
        return True
    return len(first) == len(second) and all(
        any(same_address(url, other) for other in second) for url in first
    )


def _resolve(host: str) -> set[str]:
    if is_ip_address(host):
        return {normal_host(host)}
    try:
        return {normal_host(str(found[4][0])) for found in socket.getaddrinfo(host, None)}
    except OSError, UnicodeError:
        return set()
