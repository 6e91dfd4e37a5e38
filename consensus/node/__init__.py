"""The node: one ``StateMachine`` on one ``Engine``. ``layer`` has all that it needs from above."""

from typing import TYPE_CHECKING

from consensus.node.base import PROPOSALS_PENDING_MAX
from consensus.node.lifecycle import AnswerHandler
from consensus.node.proposals import member_hash
from consensus.runtime.exports import export_lazily
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, PROPOSE_TIMEOUT_S, READ_TIMEOUT_S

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
