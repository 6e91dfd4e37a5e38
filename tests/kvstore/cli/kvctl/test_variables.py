"""Each global flag of etcdctl has a variable, which has the effect of the flag."""

import click
import pytest

from kvstore.cli.kvctl import about
from kvstore.cli.kvctl.options import Duration, shared_options
from kvstore.cli.kvctl.settings import Settings, settings_of
from tests.kvstore.cli.kvctl import running
from tests.kvstore.cli.kvctl.their_flags import THEIR_FLAG, etcdctl

OPTIONS = {option.opts[-1]: option for option in shared_options(hidden=False)}
BOOLEANS = [flag for flag, option in OPTIONS.items() if option.is_flag]


def variable_of(flag):
    return "ETCDCTL_" + flag.removeprefix("--").replace("-", "_").upper()


def other_than_default(flag):
    option = OPTIONS[flag]
    if option.is_flag:
        return "false" if getattr(Settings(), option.name) else "true"
    return "7s" if isinstance(option.type, Duration) else "7"


@pytest.fixture
def read(monkeypatch):
    """Return a function that runs kvctl, and returns the settings that its command gets."""
    found = []
    note = click.pass_context(lambda ctx: found.append(settings_of(ctx)))
    monkeypatch.setattr(about.version, "callback", note)
    monkeypatch.setattr(running, "PATIENCE", {})

    def settings(words, variables):
        done = running.kvctl(["version", *words], variables)
        assert done.status == 0, done
        return found.pop()

    return settings


@pytest.mark.parametrize("flag", OPTIONS)
def test_a_variable_has_the_effect_of_its_flag(read, flag):
    value = other_than_default(flag)
    expected = read([f"{flag}={value}"], {})
    assert expected != Settings()
    assert read([], {variable_of(flag): value}) == expected
    assert read([], {variable_of(flag): ""}) == Settings()
    for name in OPTIONS[flag].opts:
        assert read([f"{name}={value}"], {}) == expected


@pytest.mark.parametrize("flag", BOOLEANS)
def test_the_command_line_takes_precedence(read, flag):
    for given, inherited in (("true", "false"), ("false", "true")):
        words = [f"{flag}={given}"]
        assert read(words, {variable_of(flag): inherited}) == read(words, {})


@pytest.mark.slow
@pytest.mark.interop
def test_these_are_the_global_flags_of_etcdctl():
    text = etcdctl(["options"], {}).stdout.decode()
    assert {long for _, long, _ in THEIR_FLAG.findall(text)} == OPTIONS.keys()
