"""What can still be seen of a failed command: its exception, and the iterators of its caller.

Restoring gives all members the same state, but it treats these two differently, depending on how
much a member has saved and on whether it has loaded a snapshot. This module removes the difference.
"""

from __future__ import annotations

import contextlib
import gc
from collections.abc import Iterable
from typing import Any, Final

from consensus.codec import SCALARS
from consensus.codec.kinds.protocol import copy_slots
from consensus.machines.outcomes.results import copy_result
from consensus.machines.undo.savepoint import Savepoint

_VIEWS: Final[tuple[Any, ...]] = ({}.keys(), {}.values(), {}.items())
_ITERATORS: Final = frozenset(map(type, [*map(iter, _VIEWS), *map(reversed, _VIEWS), iter(set())]))
_RESIZING: Final[Any] = {True: (dict.setdefault, dict.pop), False: (set.add, set.remove)}
_EXTRA_KEY: Final = object()


def detach(error: BaseException) -> None:
    """Give the exception of an entry's command copies of its values, which the undo leaves alone.

    An object that the command has created is refilled only on a member that happens to have saved
    it. If it were still in the exception, members would have different results.
    """
    own = vars(error)
    if not SCALARS.issuperset(map(type, (*error.args, *own.values()))):
        arguments, attributes = copy_result((error.args, own))
        object.__setattr__(error, "args", arguments)
        own.update(attributes)
    copy_slots(error, error, copy_result)


def keep_new_objects(raised: Savepoint, held: Iterable[Any]) -> None:
    """After an inner command's undo, put back what its exception had in objects that it created.

    The problem is that of ``detach``. But the caller may change the state through the exception,
    so objects that existed before must not be replaced by copies.

    Args:
        raised: has saved the exception before the undo.
        held: the objects in the command's arguments, and the open rows.
    """
    if next(raised.changed_copies(), None):
        older = Savepoint(raised.machine)
        older.save_everything(held)
        raised.copies = [copy for copy in raised.copies if id(copy[0]) not in older.saved]
        raised.refill()


def keys_in_use(inner: Savepoint, arguments: set[int]) -> list[tuple[Any, object]]:
    """Return the dictionaries and sets over which a caller may be iterating, with their keys."""
    reached = inner.saved | {id(step[0]): step[0] for step in inner.steps}
    return [
        (items, _keys_of(items))
        for key, items in reached.items()
        if issubclass(type(items), dict | set) and (key in arguments or inner.caller_may_hold(key))
    ]


def stop_iterators(in_use: list[tuple[Any, object]], running: object) -> None:
    """Make each loop over a container whose keys the undo has changed raise Python's usual error.

    An iterator is a position in a hash table, and notices only a change of the size. The undo has
    brought back the size, but not the gaps that earlier deletions had left in the table. So the
    loop would skip or repeat keys, and other ones on a member that has loaded a snapshot.
    """
    changed = {id(items): items for items, keys in in_use if _keys_of(items) != keys}
    if not changed:
        return
    # The iterators were created after ``running``, so they are in no older generation than it is.
    objects = gc.get_objects(0)
    if id(running) not in map(id, objects):
        objects += gc.get_objects(1)
        if id(running) not in map(id, objects):
            objects = gc.get_referrers(*changed.values())  # a pass over the whole process
    for iterator in [each for each in objects if type(each) in _ITERATORS]:
        for items in [each for each in gc.get_referents(iterator) if id(each) in changed]:
            add, remove = _RESIZING[issubclass(type(items), dict)]
            add(items, _EXTRA_KEY)
            with contextlib.suppress(RuntimeError):  # each later step raises it again
                next(iterator)
            remove(items, _EXTRA_KEY)


def _keys_of(items: Any) -> object:
    if issubclass(type(items), dict):
        return [*map(id, dict.keys(items))]
    return {*map(id, set.__iter__(items))}
