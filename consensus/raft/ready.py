"""What the driver must do. For each ``Ready`` in turn, it:

1. sends ``messages`` (they depend on nothing that is not on disk yet);
2. writes ``snapshot``, ``entries`` (the first one replaces everything from its index on) and
   ``hard_state``, in this order, syncs if ``must_sync``, and calls ``Core.persisted(number)``;
3. sends ``messages_after_persist`` once this and all earlier writes are synced;
4. applies ``committed`` and calls ``Core.applied(index)``.

Step 4 and the next ``Ready`` need not wait for steps 2 and 3, and several writes may share a sync.
A crash in step 2 may leave the first part only. The hard state comes last because its commit index
refers to the new entries: before them, it would commit the entries that they replace.
"""

from __future__ import annotations

import attrs

from consensus.raft.messages import AnyMessage, LogEntry, SnapshotMeta
from consensus.types import NodeId


@attrs.frozen(slots=True)
class HardState:
    """What must survive a crash, except ``commit_index``, which is only a hint.

    ``lost_term`` is above 0 after damage to the disk: the log may lack entries that this member
    acknowledged in terms up to this one. See ``RaftState.repairing``.
    """

    term: int = 0
    voted_for: NodeId | None = None
    commit_index: int = 0
    lost_term: int = 0


@attrs.frozen(slots=True)
class ReadState:
    """A local read may be served once ``index`` is applied; None: the read failed."""

    request: int
    index: int | None


@attrs.define(slots=True, kw_only=True)
class Ready:
    """The work since the last ``Ready``."""

    number: int
    messages: tuple[AnyMessage, ...]
    hard_state: HardState | None
    entries: tuple[LogEntry, ...]
    snapshot: SnapshotMeta | None
    must_sync: bool
    messages_after_persist: tuple[AnyMessage, ...]
    committed: tuple[LogEntry, ...]
    reads: tuple[ReadState, ...]
    rejected_proposals: tuple[int, ...]
