"""``TransferControl`` is optional, even for an engine that transfers states."""

import pytest

from consensus import MethodMachine, command
from consensus.plugins import TransferControl


def release(label):
    class Shop(MethodMachine, label=label, auto_switch=True):
        def __init__(self):
            self.sales = []

        @command
        def sell(self) -> list[str]:
            self.sales.append(label)
            return self.sales

    return Shop


@pytest.mark.slow
def test_a_rollout_finishes_with_the_defaults(replica_group, monkeypatch):
    native = "consensus.engines.native.engine.NativeTransferControl"
    monkeypatch.setattr(native, lambda engine, *_: TransferControl(engine))
    old, new = release("one"), release("two")
    group = replica_group(old)
    group.restart("c", machines=[new])
    assert group.proxy(old).sell() == ["one"]
    for name in "ba":
        group.restart(name, machines=[new])
    assert group.proxy(new).sell() == ["one", "two"]
