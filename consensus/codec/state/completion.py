"""Finds the pydantic models of a state that the activation of release 0.5 completes.

From that release on, a model that is read gets the private defaults that it lacks. Models that are
already in memory get them at the activation. So a member's state does not depend on whether its
snapshot is from before or after that index. A row of a table gets them whenever it is read.

Emulated old behaviour: this step runs only at the log entry that activates ``COMPLETED_MODELS``.
It is not in ``consensus.legacy``, because the first entry of a new group is such an entry too.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any, Final

from consensus.codec.kinds import models
from consensus.codec.kinds.records import layout_of
from consensus.codec.state.children import Siblings, has_children, known_children
from consensus.codec.values import ValueCodec
from consensus.statemachine import Steps

_STEP_OBJECTS: Final = 2000


def has_completable_classes(codec: ValueCodec) -> bool:
    """Return whether a machine knows a model with private attributes or extra fields."""
    if "pydantic.main" not in sys.modules:
        return False
    return any(map(models.is_completable, codec.classes.by_name().values()))


def find_models(state: Any, codec: ValueCodec) -> Steps[list[Any]]:
    """Return the instances of such models. The state must not change between the steps."""
    found = []
    seen = dict(codec.owner)
    pending = [state]
    visits = 0
    while pending:
        visits += 1
        if visits % _STEP_OBJECTS == 0:
            yield None
        value = pending.pop()
        kind = codec.stored_type(type(value))
        if id(value) in seen or not has_children(kind, codec):
            continue
        seen[id(value)] = value
        pending.extend(known_children(Siblings(kind, [value], []), codec))
        if models.is_completable(kind) and codec.is_record(kind):
            found.append(value)
    return found


def complete_models(found: Iterable[Any]) -> None:
    """Give each model the defaults that it lacks."""
    for model in found:
        models.complete(model, layout_of(type(model)).private)
