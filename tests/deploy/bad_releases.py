"""The guide's shop gets releases that pass the check and then go wrong, and then their fixes.

The members are real processes under load, and ``raftyard switch`` deploys. The operator does only
what the commands and the members print. ``python -m tests.deploy.bad_releases`` runs each kind of
bad release. ``test_rollouts.py`` has two of them with rolling restarts.
"""

import contextlib
import json
import re
import tempfile
import time
from pathlib import Path

from click.testing import CliRunner

from consensus import cli
from tests.deploy.hosts import SECRET, TIMEOUT_S
from tests.deploy.releases import PASSES, Load, Releases
from tests.deploy.systemd import Units

POLL_S = 0.5
ALLOW_DOWN = ("--allow-down", "--timeout=2")
KEEPS_CHANGES = "class Shop(MethodMachine,", "class Shop(MethodMachine, atomic=False,"
"""Otherwise a command that stores an unsupported value would simply fail."""
SELLING = "        self.restock(line)\n        self.pay("


def in_each_sale(statement):
    return SELLING, f"        {statement}\n{SELLING}"


def before_classes(statement):
    return "PAYMENT_S = ", f"{statement}\nPAYMENT_S = "


def with_method(text):
    return "    @query\n    def read", f"    {text}\n\n    @query\n    def read"


def printed_label(advice):
    """Return the literal that the advice gives for the class argument."""
    assert "deploy it with `raftyard switch" in advice
    return re.search(r'label=("\w+")', advice)[1]


class Operator(contextlib.ExitStack):
    """``changes`` has the corrected features so far, which each later release keeps."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.changes = []
        self._release = Releases(directory)
        self.journal = directory / "journal"
        stderr = self.enter_context(self.journal.open("a"))
        self.callback(lambda: print(self.journal.read_text()))
        self.units = self.enter_context(Units(directory))
        self.units.stderr = stderr

    def install(self):
        self.deploy(self.release(1), *ALLOW_DOWN)
        self.load = self.enter_context(Load(self.units.endpoints))
        self.load.price()

    def release(self, price, *changes, migrations=(), **options):
        return self._release(price, *migrations, changes=[*self.changes, *changes], **options)

    def deploy(self, release, *options, code=0):
        actual_code, output = self.units.deploy(release, *options)
        print(output)
        assert actual_code == code, output
        return output

    def raftyard(self, *arguments, at="abc"):
        """Return the exit code of a command, and its output as one line."""
        endpoints = ",".join(self.units.address(f"host-{name}", 8001) for name in at)
        variables = {"RAFTYARD_ENDPOINTS": endpoints, "RAFTYARD_SECRET": SECRET}
        result = CliRunner().invoke(cli.main, arguments, env=variables, catch_exceptions=False)
        return result.exit_code, " ".join(result.output.split())

    def run(self, *arguments, at="abc"):
        code, output = self.raftyard(*arguments, f"--timeout={TIMEOUT_S}", at=at)
        assert code == 0, output
        return output

    def repeat(self, *arguments, until):
        ends_s = time.monotonic() + TIMEOUT_S
        while not until(*(result := self.raftyard(*arguments))):
            assert time.monotonic() < ends_s, result
            time.sleep(POLL_S)
        return result[1]

    def advice(self, code):
        """Wait until the status has a problem, and return the status."""
        return self.repeat("status", until=lambda _, output: f" {code} on " in output)

    def is_well(self, price):
        """The group takes commands, has each acknowledged sale, and passes the strict check."""
        assert self.load.price() == price
        self.repeat("health", "--strict", until=lambda code, _: code == 0)
        self.run("diff")
        acknowledged = self.load.acknowledged.copy()
        assert self.load.shop.read()[0][: len(acknowledged)] == acknowledged


def stores_a_value_that_cannot_be_saved(operator):
    operator.changes += [in_each_sale("self.share = complex(1, number + 1)")]
    operator.changes += [KEEPS_CHANGES]
    operator.deploy(operator.release(2))
    advice = operator.advice("state-unstorable")
    assert "register its type" in advice
    label = printed_label(advice)

    operator.changes += [before_classes("from consensus import register_type")]
    operator.changes += [before_classes("register_type(complex, str, complex)")]
    refusal = operator.deploy(operator.release(2), code=1)
    assert (printed_label(refusal), "--force" in refusal) == (label, False)
    assert "as the default does" in operator.deploy(operator.release(2, label=label))
    operator.is_well(price=2)


def keeps_state_in_a_class_attribute(operator):
    def using(owner):
        listing = with_method(f"@query\n    def list_sold(self): return list({owner}.sold)")
        return in_each_sale(f"{owner}.sold.append(number)"), listing

    in_class = before_classes("import array"), with_method("sold = array.array('i')")
    operator.deploy(operator.release(3, *in_class, *using("Shop")))
    advice = operator.advice("attribute-not-stored")
    assert "Create it in __init__" in advice
    operator.changes += [("self.ticks = 0", "self.ticks = 0; self.sold = []"), *using("self")]
    fix = operator.release(3, label=printed_label(advice))
    operator.deploy(fix)
    operator.is_well(price=3)
    sold = [number for number, price in operator.load.acknowledged.copy() if price == 3]
    assert json.loads(operator.run("query", "list_sold"))[: len(sold)] == sold


def halts_the_members(operator):
    def audit(name):
        return with_method(f"@command\n    def audit(self): return len(self.{name})")

    def has_halted(*_):
        return "stopped: the state machine failed at index" in operator.journal.read_text()

    operator.changes += [("Shop(MethodMachine,", "Shop(MethodMachine, halt_on_error=True,")]
    operator.deploy(operator.release(4, audit("oders")))
    assert operator.load.price() == 4
    operator.repeat("call", "audit", "--timeout=2", until=has_halted)
    advice = operator.journal.read_text().partition("stopped: the state machine failed")[2]
    assert "--allow-down" in advice
    operator.changes += [audit("orders")]
    fix = operator.release(4, label=printed_label(advice))
    operator.deploy(fix, *ALLOW_DOWN)
    operator.is_well(price=4)


def is_not_deterministic(operator):
    clock = "context.now()", "datetime.now().astimezone(  # raftyard: allow\n)"
    operator.deploy(operator.release(5, clock))
    advice = operator.repeat("status", until=lambda _, output: "No majority agrees" in output)
    assert "`raftyard member choose NAME`" in advice
    assert "states of the members differ" in operator.deploy(operator.release(6))
    operator.run("member", "choose", "a")
    operator.repeat("health", until=lambda code, _: code == 0)
    for copy in operator.directory.glob("**/diverged-*.backup"):
        copy.unlink()
    operator.is_well(price=6)


def fails_to_migrate_on_one_host(operator):
    is_real = "IS_MEMBER and threading.current_thread().name != 'raftyard-trial'"
    operator.changes += [before_classes("import threading")]
    migrations = []
    for price, host in (7, "host-a"), (8, "host-b"):  # one of them usually leads
        failing = f"if {is_real} and os.getcwd().endswith({host!r}): raise ValueError"
        operator.deploy(operator.release(price, migrations=[*migrations, failing]))
        operator.is_well(price)
        migrations.append(PASSES)


def main():
    with tempfile.TemporaryDirectory() as directory, Operator(Path(directory)) as operator:
        operator.install()
        for scenario in (
            is_not_deterministic,
            stores_a_value_that_cannot_be_saved,
            keeps_state_in_a_class_attribute,
            halts_the_members,
            fails_to_migrate_on_one_host,
        ):
            scenario(operator)
            print(f"=== healthy after a release that {scenario.__name__.replace('_', ' ')}")
        operator.load.verify(migrated=[2, 3])
        print(f"each member has all {len(operator.load.acknowledged)} acknowledged sales")


if __name__ == "__main__":
    main()
