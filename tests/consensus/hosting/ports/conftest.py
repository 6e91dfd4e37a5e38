from tests.consensus.calls.conftest import member, start_members

__all__ = ["member", "start_members"]
