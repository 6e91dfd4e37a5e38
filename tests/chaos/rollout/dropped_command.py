"""A planted defect: at Begin, a member drops the last command that its ledger has applied.

Every member does the same, so the states stay equal. Only the clients' history shows the loss.
"""

import gc
import os

from chaos.workloads.ledgers import Ledger
from consensus.deployment.switch.gate import ProgramGate
from consensus.hosting.ports.application import SERVE_STATE_VARIABLE

correct_apply = ProgramGate.apply


def apply(gate, entry):
    was_open = gate.state.value.next_label is not None
    result = correct_apply(gate, entry)
    if gate.state.value.next_label is not None and not was_open:
        for each in gc.get_objects():
            if Ledger in type(each).__mro__:
                each.count -= 1
    return result


if SERVE_STATE_VARIABLE in os.environ:  # in a member, but not in the process of the test
    ProgramGate.apply = apply
