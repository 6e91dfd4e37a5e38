"""The decorator ``migration``, and the migrations that a class declares with it."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any, Final, overload

from consensus.machines.commands.row_migrations import RowMigration, check_row_function
from consensus.machines.overrides import is_method

Migration = str | list[RowMigration]
"""The migration to one version: the name of a general migration, or a row migration per table."""

_GENERAL: Final = "_raftyard_migration"
_ROWS: Final = "_raftyard_row_migration"


@overload
def migration[F: Callable[..., Any]](version: int) -> Callable[[F], F]: ...
@overload
def migration[RowFunction: Callable[[Any, Any], Any]](
    version: int, *, rows: str
) -> Callable[[RowFunction], RowFunction]: ...
def migration[F: Callable[..., Any]](version: int, *, rows: str | None = None) -> Callable[[F], F]:
    """Mark a method that converts the stored state from the previous version to ``version``.

    With ``rows``, the method is a row migration: a static method that takes the key and the row of
    a ``Table``, and returns the converted row. Its result must depend only on these arguments, so
    it cannot use ``context``, the clock, random numbers or changing module variables. In a rollout,
    members convert the rows while the old release still serves, which keeps the pause short.

    Without ``rows``, the method is a general migration. It takes ``self``, and can change the whole
    state like an atomic command. Commands wait while it runs.

    A version has either one general migration, or one row migration for each of several tables.
    They take effect at the same log index on all members. If one of them raises, nothing changes,
    and the previous version stays active. A new group runs no migration.

    Example::

        class Shop(MethodMachine, version=3):
            @staticmethod
            @migration(2, rows="orders")
            def include_delivery(key: int, order: dict) -> dict:
                return order | {"has_delivery": True}

            @migration(3)
            def count_orders(self) -> None:
                self.sold = len(self.orders)

    Args:
        version: the version that the migration leads to, at least 2.
        rows: the name of the attribute that holds the table.
    """
    if type(version) is not int or version < 2:
        raise TypeError("write @migration(2), with the version that the migration leads to")
    if rows is not None and not (isinstance(rows, str) and rows.isidentifier()):
        raise TypeError('rows must name one attribute, as in @migration(2, rows="orders")')

    def decorate(member: F) -> F:
        function = _function_of(member)
        is_general = hasattr(member, _GENERAL) or hasattr(function, _GENERAL)
        if hasattr(function, _ROWS) or (rows and is_general):
            raise TypeError(
                "a row migration takes only one @migration. Write a function for each table and "
                "version; they can call a shared function"
            )
        if rows:
            setattr(function, _ROWS, (version, rows))
        else:
            setattr(member, _GENERAL, version)
        return member

    return decorate


def migrations_of(kind: Any) -> dict[int, Migration]:
    """Return the migration to each version.

    Raises:
        TypeError: the class arguments and the migrations do not fit together.
    """
    options, found = kind._raftyard_options, dict[int, Migration]()
    numbers = (options.oldest_version, options.version)
    if (
        any(type(each) is not int for each in numbers)
        or not 1 <= numbers[0] <= numbers[1] <= 10_000
    ):
        raise TypeError(
            f"{kind.__name__} needs whole numbers with 1 <= oldest_version <= version <= 10000"
        )
    members = {
        name: each for base in reversed(kind.__mro__) for name, each in vars(base).copy().items()
    }
    for name, member in members.items():
        version, attribute = _declaration(name, member)
        if version > options.version:
            raise TypeError(
                f"{name} migrates to version {version}: declare that version, as in "
                f"class {kind.__name__}(MethodMachine, version={version})"
            )
        if attribute:
            _add_row_migration(found, RowMigration(kind, name, version, attribute))
        elif version and (other := found.setdefault(version, name)) != name:
            raise _conflict(other if isinstance(other, str) else other[0].name, name, version)
    return found


def _function_of(member: Any) -> Any:
    return member.__func__ if type(member) in (staticmethod, classmethod) else member


def _declaration(name: str, member: Any) -> tuple[int, str]:
    """Return the arguments of the ``@migration`` on ``member``, the class attribute ``name``.

    The result is ``(2, "orders")`` for ``@migration(2, rows="orders")``, ``(2, "")`` for
    ``@migration(2)``, and ``(0, "")`` if the attribute is not a migration.

    Raises:
        TypeError: a row migration has the wrong signature, or does not name its table.
    """
    function = _function_of(member)
    if function is member and not is_method(member):
        return 0, ""
    if type(mark := getattr(function, _ROWS, None)) is tuple:
        check_row_function(name, member)
        return mark
    is_general = hasattr(member, _GENERAL) or hasattr(function, _GENERAL)
    if (
        is_general
        and type(member) is staticmethod
        and len(inspect.signature(function).parameters) == 2
    ):
        raise TypeError(f'{name} must name its table, as in @migration(2, rows="orders")')
    return getattr(member, _GENERAL, 0) if is_method(member) else 0, ""


def _add_row_migration(found: dict[int, Migration], new: RowMigration) -> None:
    others = found.setdefault(new.version, [])
    if isinstance(others, str):
        raise _conflict(others, new.name, new.version)
    for other in others:
        if other.attribute == new.attribute:
            raise _conflict(other.name, new.name, new.version)
    others.append(new)


def _conflict(one: str, other: str, version: int) -> TypeError:
    return TypeError(
        f"{one} and {other} both migrate to version {version}. A version has either one general "
        "migration, or one row migration per table"
    )
