"""Delta debugging (Zeller and Hildebrandt, 2002)."""

from __future__ import annotations

from collections.abc import Callable, Sequence


def ddmin[T](
    items: Sequence[T], remove: Callable[[Sequence[T]], bool], chunks_max: int | None = None
) -> list[T]:
    """Remove as many items as possible: all of them, then halves, and so on to single items.

    ``remove`` tries to remove some more items, and returns whether it did. With ``chunks_max`` the
    search stops when the rest would be divided into more chunks.
    """
    left = list(items)
    size = len(left)
    while size and (chunks_max is None or len(left) <= size * chunks_max):
        start = 0
        while start < len(left):
            if remove(left[start : start + size]):
                del left[start : start + size]
            else:
                start += size
        size = min(size // 2, len(left))
    return left
