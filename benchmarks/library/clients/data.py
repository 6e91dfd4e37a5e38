"""The data that each system stores."""

from typing import Final

ACCOUNTS: Final = 10_000
BALANCE: Final = 100
NOTE: Final = "x" * 100
