"""A group has ``str`` keys under ``account: UUID``, which JSON callers stored before 0.13."""

from uuid import UUID

import pytest

from consensus.machines.signatures.encoding import encode_call
from tests.drills.shop import adding, with_arguments
from tests.drills.shop import drill as drill

pytestmark = pytest.mark.slow

ACCOUNT = UUID(int=7)
CREDIT = adding("""
    @command
    def credit(self, account: UUID, amount: int) -> int:
        self.balances[account] = self.balances.get(account, 0) + amount
        return self.balances[account]
""")
MIGRATION = adding("""
    @migration(2)
    def convert_accounts(self) -> None:
        for key in [key for key in self.balances if isinstance(key, str)]:
            amount = self.balances.pop(key)
            self.balances[UUID(key)] = self.balances.get(UUID(key), 0) + amount
""")


@pytest.mark.parametrize("attribute", ["balances = {}", "balances: Table[UUID, int] = Table()"])
def test_the_check_names_the_keys_and_a_migration_merges_them(drill, attribute):
    changes = ("self.total = 0", f"self.total = 0; self.{attribute}"), CREDIT
    drill.found(old := drill.release(*changes), size=1)
    drill.group.client().propose(encode_call("Shop.credit", {"account": str(ACCOUNT), "amount": 5}))
    assert drill.raftyard("call", "Shop.credit", f"account={ACCOUNT}", "amount=1") == "1\n"

    def check(release):
        address = drill.group.client_address("a")
        return drill.raftyard("check", f"{release.__name__}:Shop", "--against", address)

    assert "Shop.balances has keys of type str (1), which no call finds" in check(old)
    drill.deploy(new := drill.release(*changes, with_arguments("version=2"), MIGRATION))
    assert drill.raftyard("call", "Shop.credit", f"account={ACCOUNT}", "amount=0") == "6\n"
    assert "has keys" not in check(new)
    drill.ends_well()
