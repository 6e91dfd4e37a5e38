"""The types of decorated methods, for type checkers and editors."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, overload

if TYPE_CHECKING:
    from consensus.calls.streams import Stream

P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class BoundMethod(Protocol[P, R_co]):
    """A command or query of a proxy."""

    def __call__(self, *args: P.args, **named: P.kwargs) -> R_co:
        """Call the method and block until its result is known."""
        ...

    async def aio(self, *args: P.args, **named: P.kwargs) -> R_co:
        """Call the method without blocking the running event loop."""
        ...

    def watch(self, *args: P.args, **named: P.kwargs) -> Stream[R_co]:
        """Return the result of a query now and whenever it has changed."""
        ...


class ReplicatedMethod(Protocol[P, R_co]):
    """A method with ``@command`` or ``@query``."""

    def __call__(self, machine: Any, /, *args: P.args, **named: P.kwargs) -> R_co: ...
    @overload
    def __get__(self, machine: None, owner: Any, /) -> Callable[Concatenate[Any, P], R_co]: ...
    @overload
    def __get__(self, machine: object, owner: Any, /) -> BoundMethod[P, R_co]: ...


class Decorator(Protocol):
    """``@command(...)`` or ``@query(...)``."""

    def __call__(self, function: Callable[Concatenate[Any, P], R], /) -> ReplicatedMethod[P, R]: ...
