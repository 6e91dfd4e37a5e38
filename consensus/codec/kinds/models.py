"""The classes of pydantic and msgspec, which are used only if the program has imported them."""

from __future__ import annotations

import sys
from collections.abc import Callable, Container, Iterable, Mapping
from typing import Any, Final

GIVEN: Final = "__fields_set__"
_EXTRA: Final = "__extra__"
PRIVATE: Final = "__private__"
KEYS: Final = (GIVEN, _EXTRA, PRIVATE)
"""The keys of ``bookkeeping_of``."""
_SECRETS: Final = ("SecretStr", "SecretBytes")
_DSN_NAMES: Final = {
    "postgres": "PostgresDsn",
    "postgresql": "PostgresDsn",
    "mongodb": "MongoDsn",
    **dict.fromkeys(["nats", "tls", "ws", "wss"], "NatsDsn"),
}
"""By scheme, the URLs that can have several hosts."""


def is_model(kind: type) -> bool:
    """Return whether ``kind`` is a model of pydantic 2."""
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return base in kind.__mro__[1:] and hasattr(base, "model_construct")


def is_struct(kind: type) -> bool:
    """Return whether ``kind`` is a ``Struct`` of msgspec."""
    return getattr(sys.modules.get("msgspec"), "Struct", None) in kind.__mro__[1:]


def struct_fields(kind: Any) -> dict[str, tuple[Any, ...]]:
    """Return each field of a ``Struct`` with its default and its factory, or with nothing."""
    defaults = kind.__struct_defaults__
    given = dict(zip(reversed(kind.__struct_fields__), reversed(defaults), strict=False))
    missing = sys.modules["msgspec"].NODEFAULT
    return {
        name: () if default is missing else (default, getattr(default, "factory", None))
        for name in kind.__struct_fields__
        for default in [given.get(name, missing)]
    }


def deprecated_fields(kind: Any) -> frozenset[str]:
    """Return the fields of a model that warn when they are read as attributes."""
    fields = kind.model_fields if is_model(kind) else {}
    messages = {name: getattr(it, "deprecation_message", None) for name, it in fields.items()}
    return frozenset(name for name, message in messages.items() if message is not None)


def generic_origin(kind: type) -> type | None:
    """Return ``Page`` for the model ``Page[int]``."""
    return getattr(kind, "__pydantic_generic_metadata__", {}).get("origin")


def bookkeeping_of(model: Any) -> dict[str, Any]:
    """Return what a model holds besides its fields."""
    content: dict[str, Any] = {GIVEN: sorted(model.__pydantic_fields_set__)}
    if model.__pydantic_extra__ is not None:
        content[_EXTRA] = model.__pydantic_extra__
    if model.__pydantic_private__ is not None:
        content[PRIVATE] = model.__pydantic_private__
    return content


def has_more_than_fields(model: Any) -> bool:
    """Return whether a model has a dictionary of extra fields or of private attributes."""
    return model.__pydantic_extra__ is not None or model.__pydantic_private__ is not None


def is_root_model(kind: Any) -> bool:
    """Return whether a model wraps a single value."""
    return bool(kind.__pydantic_root_model__)


def take_bookkeeping(model: Any, content: dict[str, Any]) -> None:
    """Move the items of ``bookkeeping_of`` from ``content`` to a new model."""
    object.__setattr__(model, "__pydantic_fields_set__", set(content.pop(GIVEN, content)))
    if not model.__pydantic_root_model__:
        object.__setattr__(model, "__pydantic_extra__", content.pop(_EXTRA, None))
    if PRIVATE in content or not model.__pydantic_root_model__:
        object.__setattr__(model, "__pydantic_private__", content.pop(PRIVATE, None))


def private_defaults(kind: Any) -> dict[str, tuple[Any, Any]]:
    """Return each private attribute of a model that has a default or a factory, with both."""
    if not is_model(kind):
        return {}
    undefined = sys.modules["pydantic_core"].PydanticUndefined
    return {
        name: (attribute.default, attribute.default_factory)
        for name, attribute in kind.__private_attributes__.items()
        if attribute.default_factory or attribute.default is not undefined
    }


def missing_private(model: Any, names: Iterable[str]) -> list[str]:
    """Return those of some private attributes that have no value in a model."""
    return [name for name in names if name not in (model.__pydantic_private__ or ())]


def is_completable(kind: Any) -> bool:
    """Return whether ``kind`` is a model whose instances ``complete`` can change."""
    return is_model(kind) and bool(kind.__private_attributes__ or _allows_extra(kind))


def _allows_extra(kind: Any) -> bool:
    return bool(kind.model_config.get("extra") == "allow")


def complete(
    model: Any, defaults: Mapping[str, Callable[[], Any]], deleted: Container[str] = ()
) -> None:
    """Give a model the private defaults that it lacks, in the order of its constructor.

    It also gets the dictionaries for private attributes and extra fields, if its class has those.
    """
    if model.__pydantic_extra__ is None and _allows_extra(type(model)):
        object.__setattr__(model, "__pydantic_extra__", {})
    if not model.__private_attributes__:
        return
    if getattr(model, "__pydantic_private__", None) is None:
        object.__setattr__(model, "__pydantic_private__", {})
    missing = missing_private(model, defaults)
    if added := {name: defaults[name]() for name in missing if name not in deleted}:
        values = model.__pydantic_private__ | added
        declared = {name: values[name] for name in private_defaults(type(model)) if name in values}
        object.__setattr__(model, "__pydantic_private__", declared | values)


def has_plain_constructor(kind: Any) -> bool:
    """Return whether creating a model from its defaults runs only the code of pydantic."""
    hooks = kind.__init__, kind.model_post_init
    decorators = kind.__pydantic_decorators__
    return (
        all(hook.__module__.startswith("pydantic.") for hook in hooks)
        and not (decorators.model_validators or decorators.root_validators)
        and not kind.model_config.get("validate_default")
        and not any(field.validate_default for field in kind.model_fields.values())
    )


def _is_wrapper_name(name: str) -> bool:
    return name in _SECRETS or name.endswith(("Url", "Dsn"))


def is_wrapper(kind: type) -> bool:
    """Return whether ``kind`` is one of pydantic's URLs or secrets."""
    is_of_pydantic = kind.__module__ in ("pydantic.networks", "pydantic.types")
    return is_of_pydantic and _is_wrapper_name(kind.__name__)


def only_validates(kind: type) -> bool:
    """Return whether ``kind`` is like ``AwareDatetime``, which stands for another class."""
    return kind.__module__.startswith("pydantic") and not (is_wrapper(kind) or is_model(kind))


def is_core_url(kind: type) -> bool:
    """Return whether ``kind`` is one of the two classes that all URLs have before pydantic 2.10."""
    is_url = kind.__name__ in ("Url", "MultiHostUrl") and kind.__module__.startswith(
        "pydantic_core"
    )
    if not is_url or "pydantic" not in sys.modules:
        return False
    return bool(sys.modules["pydantic"].AnyUrl is sys.modules["pydantic_core"].Url)


def core_url_name(url: Any) -> str:
    """Return a name by which ``wrap`` creates such a URL, also with a later pydantic."""
    if type(url).__name__ == "Url":
        return "AnyUrl"
    if name := _DSN_NAMES.get(url.scheme.partition("+")[0]):
        return name
    raise TypeError("a MultiHostUrl with this scheme cannot be replicated; store its text")


def unwrap(value: Any) -> Any:
    """Return the text of a URL or secret."""
    return value.get_secret_value() if type(value).__name__ in _SECRETS else str(value)


def wrap(name: str, content: Any) -> Any:
    """Return the URL or secret of a class name and a result of ``unwrap``."""
    if not _is_wrapper_name(name) or "pydantic" not in sys.modules:
        raise TypeError("it is not a known type of pydantic, or pydantic is not imported")
    return getattr(sys.modules["pydantic"], name)(content)
