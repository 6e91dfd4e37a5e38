"""The node, which connects one ``StateMachine`` to one ``Engine``.

Start with ``base``, which traces a write and a read through the other modules. ``layer`` defines
what a node needs from the packages above it.
"""

from typing import TYPE_CHECKING

from consensus.node.base import PROPOSALS_PENDING_MAX
from consensus.node.lifecycle import AnswerHandler
from consensus.node.node import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.node.proposals import member_hash
from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from consensus import Node

__all__ = [
    "CHANGE_TIMEOUT_S",
    "PROPOSALS_PENDING_MAX",
    "PROPOSE_TIMEOUT_S",
    "READ_TIMEOUT_S",
    "AnswerHandler",
    "Node",
    "member_hash",
]

export_lazily(__name__)  # a released import path
