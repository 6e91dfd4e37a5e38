from tests.consensus.member.conftest import frequent_checks, start

__all__ = ["frequent_checks", "start"]
