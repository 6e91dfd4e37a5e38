"""Takes a value that JSON does not have apart, into its tag and its content.

``decoding`` does the reverse.
"""

from __future__ import annotations

import enum
from collections import defaultdict
from typing import Any

from consensus.codec.corrections import release_of_values
from consensus.codec.current import CURRENT, is_in_query
from consensus.codec.errors import (
    InvalidValue,
    NeedsUpgrade,
)
from consensus.codec.interface import Codec
from consensus.codec.kinds import models, records, registry
from consensus.codec.kinds.conversions import (
    FACTORIES,
    FIRST_FACTORIES,
    SINCE_BY_TAG,
    own_name,
)
from consensus.codec.kinds.levels import Level
from consensus.codec.table.mapping import Table
from consensus.codec.table.view import NOT_STORABLE, TableView
from consensus.runtime.behaviours import DEFAULTDICT_OF_TABLES, STORED_CORE_URLS
from consensus.runtime.releases import Release


def split(codec: Codec, value: Any) -> tuple[str, Any]:
    """Return the tag and the content of a value that JSON does not have."""
    kind = codec.stored_type(type(value))
    tag, content = split_unread(codec, value, kind)
    if not registry.is_converted(kind):
        if codec.classes.indirect:
            check_known_to_all(codec, kind)
        _try_reading(codec, value, tag, content)
    return tag, content


def split_unread(codec: Codec, value: Any, kind: type) -> tuple[str, Any]:
    """Like ``split``, but without its test of a class's first value, which members do not share."""
    if kind is defaultdict and (factory := factory_name(codec, value)) not in FIRST_FACTORIES:
        if factory == "Table" and not DEFAULTDICT_OF_TABLES.applies_in(codec.release()):
            if codec.exact:
                raise NeedsUpgrade("a defaultdict of tables")
        elif factory:
            return "factory", [factory, dict(value)]
        kind = dict
    form = codec.form_of(kind)
    if form and form.family == "pydantic" and models.is_core_url(kind):
        # Earlier releases read these tags, but their commands fail when they store such a URL.
        is_storable = STORED_CORE_URLS.applies_in(release_of_values()) or is_in_query()
        form = form._replace(name=models.core_url_name(value)) if is_storable else None
    if kind is TableView:
        raise TypeError(NOT_STORABLE)
    if form is None:
        raise _unsupported(kind)
    if form.since:
        check_active(codec, kind, form.since)
    content = codec.attributes_of(value) if form.is_record else codec.content_of(form, value)
    if codec.level < Level.TAGGED_3 and form.is_record:
        for name in content.keys() - {records.UNSET, *models.KEYS}:
            if name.startswith("__"):
                raise NeedsUpgrade(f"the attribute {name}")
    if form.family == "timezone" and (name := own_name(value)) is not None:
        return "zone", [content, name]
    if form.family != "class":
        return f"{form.family} {form.name}".rstrip(), content
    beyond_level_1 = form.is_record and (
        records.UNSET in content
        or records.layout_of(kind).is_model
        or (isinstance(value, tuple) and len(content) > len(value))
    )
    return f"{'record' if beyond_level_1 else 'class'} {_name_of(codec, kind)}", content


def _try_reading(codec: Codec, value: Any, tag: str, content: Any) -> None:
    """Raise ``TypeError`` now if the first value of a class would fail at the next restart."""
    kind = type(value)
    is_member = isinstance(value, enum.Enum) and not isinstance(value, enum.Flag)
    key = (kind, value._name_) if is_member else kind
    if key in codec.classes.tried or (form := codec.form_of(kind)) is None:
        return
    if form.is_record:
        content = dict(content)
    elif form.family in ("class", "copy", "error"):
        try:
            content = codec.loads(codec.text(content))  # code of the class may change it
        except TypeError, RecursionError, InvalidValue:  # a value inside it is reported later
            codec.classes.tried.add(key)
            return
    else:
        return
    try:
        codec.object_of([("$", tag), ("$", content)])
    except InvalidValue as error:
        raise TypeError(
            f"a {kind.__name__} could not be read back ({error}); call register_type with "
            "functions that encode and decode it"
        ) from None
    codec.classes.tried.add(key)


def _is_active(codec: Codec, release: Release) -> bool:
    return codec.release() >= release or is_in_query()


def check_active(codec: Codec, kind: type, since: Release) -> None:
    """Raise ``TypeError`` for a type until the release that has added its conversion is active."""
    if _is_active(codec, since):
        return
    if CURRENT.get() is None:
        raise NeedsUpgrade(f"an object of type {kind.__name__}")
    raise _unsupported(kind)  # the command has this result on the members of earlier releases


def check_known_to_all(codec: Codec, kind: type) -> None:
    """Raise the error of earlier releases for a class, until one that knows it is active."""
    kind = models.generic_origin(kind) or kind
    if kind not in codec.classes.indirect or kind in registry.BY_TYPE or is_in_query():
        return
    if not codec.classes.is_known_in(codec.release(), kind):
        if codec.classes.is_hidden_object(kind):
            raise _unsupported(kind)
        raise codec.classes.unknown_class(kind.__name__)


def _unsupported(kind: type) -> TypeError:
    return TypeError(
        f"an object of type {kind.__name__} cannot be replicated; use a built-in type or a "
        "class of the machine's module, or call register_type"
    )


def _name_of(codec: Codec, kind: type) -> str:
    name = codec.classes.name_of(kind)
    if codec.level >= Level.TAGGED_3:
        return codec.classes.full_names.get(kind, name)
    if codec.classes.is_ordinary(kind):
        raise NeedsUpgrade(f"an object of type {name}")
    return name


def factory_name(codec: Codec, value: defaultdict[Any, Any]) -> str:
    """Return the stored name of a dictionary's factory; "" if it is stored as a ``dict``."""
    codec.classes.has_defaults = True
    try:
        return _factory_name(codec, value.default_factory)
    except TypeError:
        if codec.exact:
            raise
        return ""


def _factory_name(codec: Codec, factory: Any) -> str:
    for name, known in FACTORIES.items():
        if factory is known and name not in SINCE_BY_TAG:
            return name
    # Without ``exact``, release 0.3 hashes such a dictionary as one without a stored factory.
    if factory is Table and (codec.exact or not codec.canonical):
        return "Table"
    if isinstance(factory, type) and factory in registry.BY_TYPE:
        return f"type {registry.BY_TYPE[factory].name}"
    # Without ``exact``, earlier releases store and hash such a dictionary as a ``dict``.
    if codec.exact:
        for name, since in SINCE_BY_TAG.items():
            if name in FACTORIES and factory is FACTORIES[name] and _is_active(codec, since):
                return name
    if isinstance(factory, type) and (
        records.is_value_class(factory) or codec.classes.form_of(factory)
    ):
        name = _name_of(codec, factory)
        check_known_to_all(codec, factory)
        if codec.exact or factory not in codec.classes.indirect:
            return f"class {name}"
    raise TypeError(
        "the factory of a defaultdict must be a supported class, such as list or a dataclass"
    )
