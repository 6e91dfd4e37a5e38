"""Keeps the tests together that share a server, so that the server starts once."""


def group_of(item):
    """Return the module of a test that uses a fixture of its module or class, or else the test."""
    module = item.nodeid.partition("::")[0]
    if shares_fixture(item):
        return module
    return f"{module}::{item.name}"


def shares_fixture(item):
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(overrides[-1].scope in ("module", "class") for overrides in definitions)
