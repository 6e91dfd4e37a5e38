"""An in-process group for tests, and contract test suites for engines and state machines.

Subclass a suite in a test module and implement its abstract methods. The suites require only
pytest::

    class TestMyMachine(StateMachineContract):
        def make_machine(self, directory):
            return MyMachine(directory)

        def commands(self):
            return [b"put a 1", b"put b 2", b"del a"]

        def queries(self):
            return [b"get a", b"get b"]
"""

try:
    import pytest
except ModuleNotFoundError:
    raise ModuleNotFoundError(
        "consensus.testing needs pytest: pip install pytest", name="pytest"
    ) from None
else:  # a failed assertion shows what it compared, as in a test module
    pytest.register_assert_rewrite(
        *(f"{__name__}.{suite}" for suite in ("engines", "membership", "statemachines"))
    )

from consensus.hosting.deployment.release_check import check_release
from consensus.testing.clock import HostClocks, ManualClock
from consensus.testing.engines import EngineContract, EngineGroup
from consensus.testing.group import ReplicaGroup
from consensus.testing.machines import BreakableMachine, RecordingMachine
from consensus.testing.membership import MembershipContract
from consensus.testing.statemachines import StateMachineContract

__all__ = [
    "BreakableMachine",
    "EngineContract",
    "EngineGroup",
    "HostClocks",
    "ManualClock",
    "MembershipContract",
    "RecordingMachine",
    "ReplicaGroup",
    "StateMachineContract",
    "check_release",
]
