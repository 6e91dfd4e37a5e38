"""Internal names for programs that run with several releases. 0.13 has moved their modules."""

from pathlib import Path

import consensus

# A failed import cannot decide this, because an editable installation finds the missing packages.
if Path(consensus.__file__).with_name("group").joinpath("machine.py").exists():
    from consensus.group.calls import headers
    from consensus.group.calls.records import CallRecords
    from consensus.group.time.comparison import timer_hash
    from consensus.machines.calls.encoding import Call
else:
    from consensus.machines.signatures.encoding import Call
    from consensus.services.deduplication import headers
    from consensus.services.deduplication.records import CallRecords
    from consensus.services.time.comparison import timer_hash

__all__ = ["Call", "CallRecords", "headers", "timer_hash"]
