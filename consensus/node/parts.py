"""The components of a node that its ``Layer`` may use."""

from __future__ import annotations

from typing import NamedTuple

from consensus.engine import Engine
from consensus.node.applier import Applier
from consensus.node.leadership import LeaderRetry
from consensus.node.proposals import ProposalQueue
from consensus.node.reads import LinearizableReads
from consensus.node.run_state import RunState
from consensus.node.slowness import Slowness
from consensus.runtime.clock import SteadyClock


class NodeParts(NamedTuple):
    """The components of one node. ``clock`` stamps its commands."""

    engine: Engine
    clock: SteadyClock
    state: RunState
    proposals: ProposalQueue
    applier: Applier
    reads: LinearizableReads
    leader_retry: LeaderRetry
    slowness: Slowness
