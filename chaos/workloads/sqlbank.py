"""Transfers between accounts in an ``SqliteMachine``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from chaos.checkers.durability import check_convergence
from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Operation, Outcome
from chaos.workloads.base import Check, WorkloadOptions
from chaos.workloads.machine import MachineProcess, MachineWorkload
from consensus import command, query
from statemachines.sqlite import SqliteMachine

ACCOUNTS: Final = 5
BALANCE: Final = 100


class Bank(SqliteMachine):
    """Transfers are padded, so that the write-ahead log is checkpointed during a short run."""

    migrations = (
        f"""CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance CHECK (balance >= 0));
            INSERT INTO accounts (balance) VALUES {", ".join([f"({BALANCE})"] * ACCOUNTS)};
            CREATE TABLE transfers (
                name, source, amount, at DEFAULT CURRENT_TIMESTAMP,
                padding DEFAULT (randomblob(2000)));
            CREATE INDEX by_name ON transfers (name)""",
    )

    @command
    def transfer(self, name: str, source: int, target: int, amount: int) -> bool:
        insert = "INSERT INTO transfers (name, source, amount) VALUES (?, ?, ?)"
        self.db.execute(insert, (name, source, amount))
        add = "UPDATE accounts SET balance = balance + ? WHERE id = ?"
        self.db.execute(add, (amount, target))
        self.db.execute(add, (-amount, source))
        return True

    @query
    def audit(self, complete: bool) -> dict[str, Any]:
        # One statement for each account: all must see the same state.
        select = "SELECT balance FROM accounts WHERE id = ?"
        balances = [self.db.execute(select, [id + 1]).fetchone()[0] for id in range(ACCOUNTS)]
        if not complete:
            return {"balances": balances}
        return {
            "balances": balances,
            "transfers": [name for (name,) in self.db.execute("SELECT name FROM transfers")],
            "integrity": self.db.execute("PRAGMA integrity_check").fetchone()[0],
        }


def check_sql_bank(history: History) -> CheckResult:
    """Check the total in every read, and the transfers and the file of every member at the end."""
    findings = Findings()
    transfers = [each for each in history.operations if each.f == "transfer"]
    audited = set()
    for read in history.operations:
        if read.f != "read" or read.outcome is not Outcome.OK:
            continue
        if "failed" in read.output:  # a member without a complete audit leaves the check undecided
            continue
        balances = read.output["balances"]
        if sum(balances) != ACCOUNTS * BALANCE or min(balances) < 0:
            findings.add(Kind.WRONG_TOTAL, f"the balances are {balances}", [read.id])
        if "transfers" in read.output:
            audited.add(read.node)
            _check_audit(read, transfers, findings)
    if not audited or not audited >= {state.member for state in history.states}:
        return findings.undecided("sql-bank", "not every member was read at the end")
    return findings.result("sql-bank")


def _check_audit(read: Operation, transfers: list[Operation], findings: Findings) -> None:
    if (integrity := read.output["integrity"]) != "ok":
        findings.add(
            Kind.MEMBERS_DISAGREE, f"integrity_check on {read.node}: {integrity}", [read.id]
        )
    stored, expected = Counter(read.output["transfers"]), [BALANCE] * ACCOUNTS
    for transfer in transfers:
        arguments = transfer.input["args"]
        count = stored[arguments["name"]]
        expected[arguments["source"] - 1] -= count * arguments["amount"]
        expected[arguments["target"] - 1] += count * arguments["amount"]
        evidence = (
            f"{read.node} has transfer {arguments['name']} {count} times",
            [transfer.id, read.id],
        )
        if count > 1:
            findings.add(Kind.APPLIED_TWICE, *evidence)
        elif transfer.output is True:
            if not count and transfer.end is not None and transfer.end < read.start:
                findings.add(Kind.LOST_WRITE, *evidence)
        elif count and transfer.outcome is not Outcome.UNKNOWN:
            findings.add(Kind.FAILED_WRITE_APPLIED, *evidence)
    if expected != read.output["balances"]:
        findings.add(Kind.WRONG_TOTAL, f"the stored transfers result in {expected}", [read.id])


class SqlBankWorkload(MachineWorkload):
    """Transfers in SQLite, of which some overdraw an account and are rolled back."""

    name = "sql-bank"
    machine = "chaos.workloads.sqlbank:Bank"
    defaults = WorkloadOptions(rate=150.0, timeout_s=4.0)

    @classmethod
    def checks(cls) -> Sequence[Check]:
        return (check_sql_bank, check_convergence)

    async def step(self, process: MachineProcess) -> None:
        if process.rng.random() < 0.2:
            await self.query(process, "audit", complete=False)
            return
        source, target = process.rng.sample(range(1, ACCOUNTS + 1), 2)
        amount = process.rng.randint(1, BALANCE // 2)
        await self.propose(
            process, "transfer", name=process.unique(), source=source, target=target, amount=amount
        )

    async def final_read(self, process: MachineProcess) -> None:
        await self.query(process, "audit", complete=True)
