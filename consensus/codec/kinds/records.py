"""Records: objects that are stored by their attributes and restored without their constructor."""

from __future__ import annotations

import contextlib
import dataclasses
import enum
import functools
import types
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Any, Final

import attrs

from consensus.codec.corrections import are_models_completed, release_of_values
from consensus.codec.kinds import models
from consensus.codec.kinds.defaults import Default, private_attributes_of
from consensus.codec.kinds.defaults import declared_defaults as declared_defaults
from consensus.codec.kinds.defaults import fields_of as fields_of
from consensus.runtime.behaviours import (
    DEPRECATED_FIELD_DEFAULTS,
    MANAGED_FIELDS_IN_ORDER,
    ROOT_MODEL_PRIVATE_ATTRIBUTES,
)

UNSET: Final = "__unset__"
"""Key of the fields that have no value, which distinguishes them from fields of a later release."""
UNCHANGED: Final = "__unchanged__"
"""Key of a machine's unchanged class attributes to which other attributes may refer."""

_UNREADABLE: Final = object()
_HASH_CACHE: Final = "_attrs_cached_hash"
_NOT_STATE: Final = (_HASH_CACHE, "__orig_class__")


@attrs.frozen
class Layout:
    """Where the instances of a record class keep their state."""

    fields: Mapping[str, Default]
    """Each with the function that returns its default."""
    other_slots: Mapping[str, Any]
    caches: frozenset[str]
    managed: frozenset[str]
    """Attributes that are assigned through a property or another descriptor of the program."""
    is_model: bool
    is_frozen: bool
    """Whether instances are immutable and compared by value."""
    runs_own_code: bool
    """Whether a restore calls a constructor, setter or ``__hash__`` that the program defines."""
    stored_names: Mapping[str, str]
    """The oldest name of each renamed field."""
    present_names: Mapping[str, str]
    """The present name for each former one."""
    accepted: frozenset[str] | None
    """The names that a content can have; None if an instance can have any attribute."""
    private: Mapping[str, Callable[[], Any]]
    """The private attributes of a model that have constant defaults."""
    deprecated: frozenset[str]
    """The fields of a model whose descriptor only warns, and returns the value in ``__dict__``."""


def is_value_class(kind: Any) -> bool:
    """Return whether ``kind`` is a dataclass, attrs class, model, named tuple or enumeration."""
    # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
    return issubclass(type(kind), type) and (
        dataclasses.is_dataclass(kind)
        or attrs.has(kind)
        or issubclass(kind, enum.Enum)
        or (issubclass(kind, tuple) and hasattr(kind, "_fields"))
        or models.is_model(kind)
    )


@functools.lru_cache(maxsize=1024)
def slots_of(kind: type) -> dict[str, Any]:
    """Return the descriptors of the slots that hold state, by name."""
    return {
        name: slot
        for base in reversed(kind.__mro__)
        for name, slot in vars(base).copy().items()
        if type(slot) is types.MemberDescriptorType
        and not name.startswith(("__", "_raftyard", _HASH_CACHE))
    }


def read_slots(value: Any, slots: Mapping[str, Any]) -> dict[str, Any]:
    """Return the slots that are set, without computing cached properties."""
    found = {}
    for name, slot in slots.items():
        with contextlib.suppress(AttributeError):
            found[name] = slot.__get__(value)
    return found


def stored_attributes(value: Any) -> dict[str, Any]:
    """Return the ``__dict__`` and the slots of any object, without running code of its class."""
    kind: Any = type(value)
    found = dict(object.__getattribute__(value, "__dict__")) if kind.__dictoffset__ else {}
    return found | read_slots(value, slots) if (slots := slots_of(kind)) else found


def caches_of(kind: type) -> frozenset[str]:
    """Return the names of cached properties, which a query may fill on one member only."""
    names: set[str] = set()
    for base in kind.__mro__:
        members = vars(base).copy()
        names.update(
            name for name in members if issubclass(type(members[name]), functools.cached_property)
        )
        if "__attrs_attrs__" in members and "__getattr__" in members:
            # attrs turns cached properties into slots that __getattr__ fills.
            names.update(set(members.get("__slots__", ())) - fields_of(base).keys())
    return frozenset(names)


def present_names_of(kind: type, taken: Container[str]) -> dict[str, str]:
    """Return the present name for each former one, also from the declarations of base classes.

    Values are written under the names of the class's nearest declaration alone, which is what all
    releases of Raftyard read. A name in ``taken`` is in use again, so no base class renames it.
    """
    names = dict(getattr(kind, "__renamed_fields__", {}))
    for base in kind.__mro__:
        for former, present in vars(base).get("__renamed_fields__", {}).items():
            if former not in taken:
                names.setdefault(former, names.get(present, present))
    return names


def _layout_of(kind: Any) -> Layout:
    creator = next(base for base in kind.__mro__ if "__new__" in vars(base))
    if creator is not object and "_fields" not in vars(creator):
        raise TypeError(
            f"{kind.__name__} has its own __new__ and cannot be replicated by its attributes; "
            "call register_type with functions that encode and decode it"
        )
    fields, is_model = fields_of(kind), models.is_model(kind)
    frozen = (
        issubclass(kind, tuple)
        or getattr(getattr(kind, "__dataclass_params__", None), "frozen", False)
        or getattr(kind.__setattr__, "__name__", "") == "_frozen_setattrs"
        or (is_model and kind.model_config.get("frozen", False))
        or (models.is_struct(kind) and kind.__struct_config__.frozen)
    )
    slots = {name: slot for name, slot in slots_of(kind).items() if name not in fields}
    members = {
        name: each for base in reversed(kind.__mro__) for name, each in vars(base).copy().items()
    }
    managed = frozenset(
        name
        for name, member in members.items()
        if hasattr(type(member), "__set__")
        and type(member) is not types.MemberDescriptorType
        and not name.startswith("__")
    )
    is_frozen = frozen and kind.__eq__ is not object.__eq__
    hash_file = getattr(getattr(kind.__hash__, "__code__", None), "co_filename", "<generated>")
    has_setters = not managed.isdisjoint(fields) and not issubclass(kind, tuple)
    has_constructor = models.is_struct(kind) and hasattr(kind, "__post_init__")
    renamed = getattr(kind, "__renamed_fields__", {})
    for former, present in renamed.items():
        if former in fields or (fields and present not in fields):
            raise TypeError(
                f"{kind.__name__}.__renamed_fields__ maps former names to present ones, and "
                f"{{{former!r}: {present!r}}} does not"
            )
    present_names = present_names_of(kind, fields)
    accepted = frozenset({*fields, *slots, *managed, *present_names, UNSET})
    return Layout(
        fields,
        slots,
        caches_of(kind),
        managed,
        is_model,
        is_frozen,
        runs_own_code=has_setters or has_constructor or not hash_file.startswith("<"),
        stored_names={present: former for former, present in reversed(renamed.items())},
        present_names=present_names,
        accepted=None if kind.__dictoffset__ else accepted,
        private={name: default for name, default in private_attributes_of(kind).items() if default},
        deprecated=models.deprecated_fields(kind),
    )


layout_of: Final[Callable[[type], Layout]] = functools.cache(_layout_of)
"""Return the layout of a class; raise ``TypeError`` if attributes are not all of its state."""


def content_of(record: Any, *, for_hash: bool = False) -> dict[str, Any]:
    """Return the fields of a record, and other attributes such as those of ``__post_init__``."""
    layout = layout_of(type(record))
    read = _read_without_warning if layout.deprecated else getattr
    try:
        content = {name: read(record, name) for name in layout.fields}
    except AttributeError:
        content = {}
        for name in layout.fields:
            with contextlib.suppress(AttributeError):
                content[name] = read(record, name)
        content[UNSET] = [name for name in layout.fields if name not in content]
    attributes = getattr(record, "__dict__", {})
    content.update(attributes)
    if not attributes.keys() <= layout.fields.keys():
        for name in attributes:
            if name in _NOT_STATE or (layout.is_model and _is_bookkeeping(name)):
                del content[name]
            elif name.startswith("__") and _is_reserved(type(record), name):
                raise TypeError(f"the attribute {name} cannot be replicated: it begins with '__'")
    if layout.other_slots:
        content.update(read_slots(record, layout.other_slots))
    if layout.is_model:
        content.update(models.bookkeeping_of(record))
        deleted = models.missing_private(record, layout.private)
        # A hash covers the remaining private attributes, and is equal in all releases.
        if deleted and not for_hash and are_models_completed():
            content[UNSET] = [*content.get(UNSET, ()), *deleted]
    return _renamed(content, layout.stored_names) if layout.stored_names else content


def _read_without_warning(model: Any, name: str) -> Any:
    return vars(model)[name] if name in vars(model) else getattr(model, name)


def _is_bookkeeping(name: str) -> bool:
    """Return whether a name is that of the private attributes in a ``RootModel``'s ``__dict__``."""
    return name == "__pydantic_private__" and ROOT_MODEL_PRIVATE_ATTRIBUTES.applies_in(
        release_of_values()
    )


def _is_reserved(kind: type, name: str) -> bool:
    """Return whether an attribute whose name begins with two underscores must not be stored."""
    return name in (UNSET, *models.KEYS) or not kind.__dictoffset__ or hasattr(kind, name)


def _renamed(content: dict[str, Any], names: Mapping[str, str]) -> dict[str, Any]:
    """Rename the keys of a content. If it has both names of a field, the new name is used."""
    renamed = {
        names.get(name, name): value
        for name, value in content.items()
        if names.get(name) not in content
    }
    for key in renamed.keys() & {UNSET, models.GIVEN}:
        renamed[key] = sorted(names.get(name, name) for name in renamed[key])
    return renamed


def with_stored_names(kind: type, content: dict[str, Any]) -> dict[str, Any]:
    """Return the attributes of a machine under their oldest names."""
    renamed = getattr(kind, "__renamed_fields__", {})
    return _renamed(content, {present: former for former, present in reversed(renamed.items())})


def with_present_names(
    content: dict[str, Any], names: Mapping[str, str], defaults: Mapping[str, Default]
) -> dict[str, Any]:
    """Return a stored content under its present names.

    A release that renamed a field without declaring it has stored both names. The former name then
    has the value, unless a command has replaced the default of the present name.
    """
    for former, present in names.items():
        default = defaults.get(present)
        if former in content and present in content and default and content[present] == default():
            content = {name: value for name, value in content.items() if name != present}
    return _renamed(content, names)


def instance_of(kind: Any, content: dict[str, Any]) -> Any:
    """Return the record for a result of ``content_of``. Fields that are new get their defaults."""
    if not issubclass(kind, tuple) and not hasattr(kind, "__struct_fields__"):
        # Converters and __post_init__ have run when the original was created.
        return fill(object.__new__(kind), content)
    layout = layout_of(kind)
    if layout.present_names:
        content = with_present_names(content, layout.present_names, layout.fields)
    given = {name: content.pop(name) for name in layout.fields if name in content}
    if issubclass(kind, tuple):
        record = kind(**given)
    else:
        for name in layout.fields.keys() - given.keys():
            if layout.fields[name] is None:
                raise _no_default(kind, name)
        record = kind(**given)  # a Struct cannot be created without its __post_init__
        for name, value in given.items():
            getattr(kind, name).__set__(record, value)
    for name, value in content.items():
        if name.startswith("__") or not hasattr(record, "__dict__"):
            raise TypeError(f"{kind.__name__} has no field {name!r}")
        vars(record)[name] = value
    return record


def is_simple(kind: type) -> bool:
    """Return whether ``instance_of`` only assigns the fields, for a content with exactly these."""
    layout = layout_of(kind)
    is_special = layout.is_model or layout.present_names or layout.managed & layout.fields.keys()
    return not (
        is_special or issubclass(kind, tuple) or models.is_struct(kind) or _caches_hash(kind)
    )


@functools.lru_cache(maxsize=1024)
def is_plain(kind: Any) -> bool:
    """Return whether a record is stored and restored without any code of its class.

    Its state is then either its ``__dict__``, or fields that are all slots.
    """
    try:
        layout = layout_of(kind)
    except TypeError:  # the encoder reports it, with the path
        return False
    if layout.present_names or kind.__getattribute__ is not object.__getattribute__:
        return False
    if not (layout.managed | layout.caches).isdisjoint(layout.fields):
        return False
    slots = slots_of(kind)
    if layout.is_model:
        return not (slots or models.is_root_model(kind) or models.is_completable(kind))
    has_one_place = not slots if kind.__dictoffset__ else slots.keys() == layout.fields.keys()
    return has_one_place and is_simple(kind)


def _caches_hash(kind: type) -> bool:
    return _HASH_CACHE in getattr(getattr(kind.__hash__, "__code__", None), "co_names", ())


def fill(record: Any, content: dict[str, Any]) -> Any:
    """Give an empty record its content, and return it."""
    kind = type(record)
    layout = layout_of(kind)
    if layout.present_names:
        content = with_present_names(content, layout.present_names, layout.fields)
    unset = content.pop(UNSET, ())
    if layout.is_model:
        models.take_bookkeeping(record, content)
        if are_models_completed():
            models.complete(record, layout.private, unset)
    elif _caches_hash(kind):
        object.__setattr__(record, _HASH_CACHE, None)
    for name, value in content.items():
        if name.startswith("__") and _is_reserved(kind, name):
            raise TypeError(f"{kind.__name__} has no field {name!r}")
        try:
            if name not in layout.managed:
                object.__setattr__(record, name, value)
        except AttributeError:
            raise TypeError(f"{kind.__name__} has no field {name!r}") from None
    for name, default in layout.fields.items():
        if name not in content and name not in unset:
            if default is None:
                raise _no_default(kind, name)
            if name in layout.deprecated and DEPRECATED_FIELD_DEFAULTS.applies_in(
                release_of_values()
            ):
                vars(record)[name] = default()  # the descriptor refuses an assignment
            else:
                object.__setattr__(record, name, default())
    if layout.managed:
        for name in content:
            if name in layout.deprecated:
                vars(record)[name] = content[name]
            elif name in layout.managed:
                _fill_managed(record, name, content[name], name in layout.fields)
        if kind.__dictoffset__ and MANAGED_FIELDS_IN_ORDER.applies_in(release_of_values()):
            _put_in_order(vars(record), content)
    return record


def _put_in_order(attributes: dict[str, Any], order: Iterable[str]) -> None:
    """Undo the late assignment of managed attributes, whose order ``model_dump`` shows."""
    ordered = {name: attributes[name] for name in order if name in attributes} | attributes
    attributes.clear()
    attributes.update(ordered)


def _no_default(kind: type, name: str) -> TypeError:
    return TypeError(
        f"a stored {kind.__name__} lacks {name!r}: give it a default that is constant or an empty "
        "collection"
    )


def _fill_managed(record: Any, name: str, value: Any, is_field: bool) -> None:
    """Restore an attribute behind a descriptor without its setter, which has run for the original.

    The descriptor may keep the value under that name in ``__dict__``, in another attribute, which
    is restored already, or elsewhere.
    """
    before = _read(record, name)
    if type(record).__dictoffset__:
        vars(record)[name] = value
        after = _read(record, name)
        if not is_field or (after is not before and (before is _UNREADABLE or after != before)):
            return
        del vars(record)[name]
    if before is _UNREADABLE or (before is not value and before != value):
        with contextlib.suppress(AttributeError):  # a computed field
            object.__setattr__(record, name, value)


def _read(record: Any, name: str) -> Any:
    try:
        return getattr(record, name)
    except Exception:
        return _UNREADABLE
