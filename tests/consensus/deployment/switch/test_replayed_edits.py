"""What the default label covers, and which edits may replay the log after a crash."""

import os
import subprocess
import sys

import pytest

from consensus import ReadFailed
from consensus.hosting.deployment.compatibility import program_label
from consensus.machines.source.loaded_code import loaded_code_digest
from tests.consensus.deployment.switch.editions import COUNTER, NOTES, outcome
from tests.waiting import wait_until_sync

PROGRAM = """
import abc, dataclasses, datetime, decimal, enum, functools, logging, re, typing
import attrs, pydantic
from math import floor as rounded
from consensus import MethodMachine, Refused, Table, command, context, migration, query
import rates

log = logging.getLogger("shop")
WORDS = {"one", "two", "three"}, re.compile("a+"), datetime.timedelta(1), decimal.Decimal(1)
FEES = {"tea": 1}
FEES.update(milk=2)
HANDLERS = {}
if len("flag") > 3:
    BONUS = 10
else:
    BONUS = 20


def register(function):
    HANDLERS[function.__name__] = function


@register
def double(amount):
    return amount * 2


def scaled(factor):
    return lambda function: functools.wraps(function)(lambda *args: factor * function(*args))


@scaled(3)
def one():
    return 1


@functools.cache
def cached():
    return 4


class Colour(enum.Enum):
    RED = 1


@dataclasses.dataclass(frozen=True)
class Item:
    tags: list[str] = dataclasses.field(default_factory=list)


@attrs.define
class Box:
    size: int = 1


class Order(pydantic.BaseModel):
    count: int = pydantic.Field(1, gt=0)


class Pair(typing.NamedTuple):
    left: int


class Empty(Refused):
    pass


class Shop(MethodMachine, abc.ABC, atomic=True, version=2):
    TAX = 0

    def __init__(self):
        self.value = 0
        self.items: Table[int, Item] = Table()

    @migration(2)
    def convert(self):
        pass

    @command
    def add(self, amount: int):
        log.debug("adding", WORDS, Colour.RED, context.now(), Empty)
        self.value += FEES["milk"] + BONUS + HANDLERS["double"](amount) + one() + rounded(1.5)
        self.value += self.TAX + cached() + rates.fee() + self.discount() + self._extra()

    def _extra(self):
        return 0

    def _on_tea(self):
        return 6

    @query
    def discount(self):
        return 7

    @query
    def read(self):
        return self.value


Shop.TAX = 5


def main():
    print("hello", FEES)
"""
DYNAMIC = PROGRAM.replace("return 0", "return getattr(self, '_on_' + 'tea')()")
RATES = "def fee():\n    return 1\n"

CHANGES = [
    ("milk=2", "milk=3"),
    ("> 3", "> 4"),
    ("amount * 2", "amount * 3"),
    ("scaled(3)", "scaled(4)"),
    ("floor as", "ceil as"),
    ("Shop.TAX = 5", "Shop.TAX = 6"),
    ("return 6", "return 8"),
    ("return 4", "return 8"),
    ("return 7", "return 8"),
    ("frozen=True", "frozen=False"),
    ("atomic=True", "atomic=False"),
    ("Empty(Refused)", "Empty(Exception)"),
]
HARMLESS = [
    ("import rates", "import rates, sys  # a comment\n\n"),
    ("amount: int):", 'amount: int):\n        """Add it."""'),
    ("return self.value", "return self.value + 0"),
    ('"hello"', '"goodbye"'),
    ("def main", "def unused():\n    pass\ndef main"),
]


def digest(module):
    return loaded_code_digest(module.Shop._raftyard_methods)


@pytest.mark.parametrize("edit", CHANGES + HARMLESS, ids=lambda edit: edit[0])
def test_only_an_edit_that_commands_can_reach_changes_the_hash(load, edit):
    before = digest(load(PROGRAM, rates=RATES))
    after = digest(load(PROGRAM.replace(*edit), rates=RATES))
    assert before and after and (before != after) == (edit in CHANGES)


def test_an_import_inside_a_command_counts(load):
    program = PROGRAM.replace("return 0", "from rates import tip; return tip")
    assert len({digest(load(program, rates=f"{RATES}tip = {tip}")) for tip in (1, 2)}) == 2


HELPER = "\n    def _fee(self):\n        return rates.fee()\n"


@pytest.mark.parametrize(
    ("statement", "counts"),
    [
        ("from rates import fee", True),
        ("import rates as prices", True),
        ("getattr(rates, 'fee')", True),
        ("getattr(self, '_fee')", True),
        ("getattr(self, f'_{amount}')", True),
        ("getattr(self, 'value')", False),
        ("import json, missing", False),
    ],
)
def test_the_label_covers_a_module_that_is_used_indirectly(load, statement, counts):
    program = f"import rates{COUNTER}{HELPER}".replace("+= amount", f"+= amount; {statement}")
    labels = {program_label(load(program, rates=it).Counter()) for it in (RATES, f"{RATES}#")}
    assert (len(labels) == 2) == counts


def test_the_label_does_not_depend_on_whether_a_command_has_run_its_import(load, monkeypatch):
    program = COUNTER.replace("+= amount", "+= amount; from rates import fee")
    label = program_label(load(program, rates=RATES).Counter())
    monkeypatch.syspath_prepend(os.path.dirname(sys.modules["rates"].__file__))
    monkeypatch.delitem(sys.modules, "rates")
    assert program_label(load(program).Counter()) == label
    assert "rates" not in sys.modules


SHOW = """
def show():
    from consensus.hosting.deployment.compatibility import program_label
    from consensus.machines.source.loaded_code import loaded_code_digest
    print(program_label(Shop()), loaded_code_digest(Shop._raftyard_methods))
if __name__ == "__main__":
    show()
"""


@pytest.mark.slow
def test_the_hashes_do_not_depend_on_how_the_program_is_installed_and_started(tmp_path):
    program = PROGRAM.replace("import rates", "from shop import rates") + SHOW
    files = {"shop/__init__.py": "", "shop/main.py": program, "shop/rates.py": RATES}
    record = {"shop-1.dist-info/RECORD": "".join(f"{name},,\n" for name in files)}
    for folder, contents in ("src", files), ("site-packages", files | record):
        for name, text in contents.items():
            (tmp_path / folder / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / folder / name).write_text(text)
    ways = [("src", "-c", "import shop.main as m; m.show()"), ("site-packages", "-m", "shop.main")]
    first, second = (
        subprocess.check_output(
            [sys.executable, *arguments],
            cwd=tmp_path / folder,
            env={**os.environ, "PYTHONHASHSEED": str(seed)},
        ).split()
        for seed, (folder, *arguments) in enumerate(ways)
    )
    assert first == second and len(first) == 2


@pytest.mark.parametrize("value", ["threading.Lock()", "bytes(11_000_000)"])
def test_an_object_that_is_large_or_has_no_value_prevents_the_hash(load, value):
    assert not digest(load(f"{PROGRAM}import threading\nlog = {value}", rates=RATES))


@pytest.mark.slow_variants
@pytest.mark.parametrize("edit", [*CHANGES[:7], *HARMLESS[:2]], ids=lambda edit: edit[0])
def test_no_edit_changes_an_acknowledged_result(replica_group, load, edit):
    old = load(DYNAMIC, rates=RATES).Shop
    group = replica_group(old, size=1, timeout_s=2)
    group.proxy(old).add(1)
    value = group.proxy(old).read()
    group.stop(crash=True)
    new = load(DYNAMIC.replace(*edit), rates=RATES).Shop
    if edit in CHANGES:
        with pytest.raises(ReadFailed, match="undo the edit"):
            group.start(machines=[new])
        group.problems()
    else:
        group.start(machines=[new])
        assert group.proxy(new).read() == value


def test_an_edited_query_of_a_database_keeps_the_hash(load):
    old, new = load(NOTES).Notes, load(NOTES.replace("row[0]", "row")).Notes
    assert loaded_code_digest(old._raftyard_methods) == loaded_code_digest(new._raftyard_methods)
    assert loaded_code_digest(old._raftyard_methods)


@pytest.mark.slow
def test_an_edit_is_deployed_again_after_its_rollback_and_a_crash(replica_group, load):
    """The replay begins under the edit's label, which must not pass for the group's last one."""
    old, new = load(COUNTER).Counter, load(COUNTER.replace("+= amount", "+= 2 * amount")).Counter
    group = replica_group(new, timeout_s=15)
    group.proxy(new).add(1)
    group.restart(machines=[old])
    group.proxy(old).add(1)
    group.settle()
    group.stop(crash=True)
    group.start(machines=[new], wait=False)
    assert outcome(group)
    group.restart("b", machines=[old], wait=False)
    wait_until_sync(lambda: all(group.replicas[name].health().ready for name in "ac"), 15)
    group.restart("b", machines=[new])
    assert group.proxy(new).add(1) == 5
    group.problems()
