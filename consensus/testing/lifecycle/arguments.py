"""Examples of a method's arguments, from given strategies or from its annotations."""

from __future__ import annotations

import math
import typing
import warnings
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal
from typing import Any, Final

from consensus.codec.kinds.models import is_model
from consensus.errors import ConfigError
from consensus.runtime.annotations import (
    alternatives_of,
    hints_of,
    is_alias,
    signature_of,
    unaliased,
    written_annotations,
)
from consensus.runtime.extras import needs_extra

with needs_extra("testing"):
    import hypothesis
    from hypothesis import strategies as st

SearchStrategy = st.SearchStrategy
Arguments = dict[str, Any]
Strategies = Mapping[str, st.SearchStrategy[Any]] | st.SearchStrategy[Arguments]
"""A strategy for some of a method's arguments by their names, or one for all of them."""

EXAMPLES: Final = 30


def _nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth):
        value = [value]
    return value


_COMMON: Final[dict[Any, list[Any]]] = {
    int: [1, 2, 3, 1000],
    str: ["a", "b", "1"],
    bytes: [b"a", b"b"],
    float: [1.0, 0.5],
}
"""Few values, so that calls refer to the keys and numbers of other calls."""

EXTREMES: Final[dict[Any, list[Any]]] = {
    int: [10**5000, -(10**5000), 2**63 - 1, -(2**63), 2**64, -1, 0],
    str: ["[" * 5000, "[" * 50_000, "", "\0", "\ud800", "9" * 5000],
    bytes: [b"[" * 5000, b"", b"\xff\0"],
    float: [math.inf, -math.inf, math.nan, 1e308, -0.0],
}
EXTREMES[Any] = [_nested(90), _nested(150), *(each for it in EXTREMES.values() for each in it)]

_BETWEEN: Final[dict[Any, Callable[..., st.SearchStrategy[Any]]]] = {
    int: st.integers,
    float: st.floats,
    Decimal: st.decimals,
}

_JSON: Final = st.recursive(
    st.none() | st.booleans() | st.integers(-9, 9) | st.sampled_from(_COMMON[str]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.sampled_from(_COMMON[str]), inner)
    ),
    max_leaves=4,
)


class Examples:
    """The arguments of one method.

    Raises:
        ConfigError: a required argument has neither an annotation nor a strategy.
    """

    def __init__(self, function: Callable[..., Any], given: Strategies) -> None:
        self.extremes: list[tuple[str, Any]] = []
        """Extreme values of the arguments that have no given strategy, with their names."""
        self.reusable: dict[str, tuple[type, ...]] = {}
        """The classes of the arguments that may get a value which a command has returned."""
        self._name = function.__qualname__
        self._drawn: tuple[int, list[Arguments]] | None = None
        if isinstance(given, st.SearchStrategy):
            self._strategy = given
            return
        parameters = dict(list(signature_of(function).parameters.items())[1:])
        if unknown := given.keys() - parameters.keys():
            raise ConfigError(f"{function.__qualname__} has no argument {min(unknown)!r}")
        hints = hints_of(function)
        strategies = dict(given)
        for name, parameter in parameters.items():
            if name in given or parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
                continue
            if name in hints:
                strategies[name] = _strategy_of(hints[name])
                self.extremes += [(name, value) for value in _extremes_of(hints[name])]
                if classes := _classes_of(hints[name]):
                    self.reusable[name] = classes
            elif parameter.default is parameter.empty:
                raise ConfigError(
                    f"the type of {name!r} in {function.__qualname__} is unknown: annotate it, or "
                    f"pass arguments={{{function.__name__!r}: {{{name!r}: a strategy}}}}"
                )
        self._strategy = st.fixed_dictionaries(strategies)

    def drawn(self) -> list[Arguments]:
        """Return the examples of the last ``draw``."""
        return self.draw(self._drawn[0] if self._drawn else 0)

    def draw(self, seed: int) -> list[Arguments]:
        """Return some examples, the simplest first."""
        if self._drawn is None or self._drawn[0] != seed:
            examples: list[Arguments] = []

            @hypothesis.seed(seed)
            @hypothesis.settings(
                max_examples=EXAMPLES,
                phases=[hypothesis.Phase.generate],
                database=None,
                deadline=None,
                suppress_health_check=list(hypothesis.HealthCheck),
            )
            @hypothesis.given(self._strategy)
            def collect(arguments: Arguments) -> None:
                examples.append(arguments)

            try:
                collect()
            except Exception as error:  # constructors and validators raise anything
                raise ConfigError(
                    f"cannot generate the arguments of {self._name}: pass strategies for them, or "
                    f"None to omit the method, in arguments=. {error}"
                ) from None
            self._drawn = seed, examples
        return self._drawn[1]


def of_argument(name: str, strategy: st.SearchStrategy[Any]) -> st.SearchStrategy[Arguments]:
    """Return the strategy of a call with one argument."""
    return st.fixed_dictionaries({name: strategy})


def _alternatives(hint: Any) -> tuple[Any, ...]:
    # The program may have registered a strategy for a ``NewType``.
    kinds = (hint,) if isinstance(hint, typing.NewType) else alternatives_of(unaliased(hint))
    return tuple(Any if kind is object else kind for kind in kinds)


def _strategy_of(hint: Any) -> st.SearchStrategy[Any]:
    if is_alias(hint):  # it can contain itself, so each level is expanded when it is drawn
        return st.just(unaliased(hint)).flatmap(_strategy_of)
    return st.one_of([_strategy_of_kind(kind) for kind in _alternatives(hint)])


def _strategy_of_kind(kind: Any) -> st.SearchStrategy[Any]:
    origin, parameters = typing.get_origin(kind) or kind, typing.get_args(kind)
    if kind is Any:
        return _JSON
    if origin in (list, Sequence):
        return st.lists(_strategy_of(parameters[0] if parameters else Any), max_size=4)
    if origin is tuple and parameters[1:] == (...,):
        return st.lists(_strategy_of(parameters[0]), max_size=4).map(tuple)
    if origin is tuple:
        return st.tuples(*map(_strategy_of, parameters))
    if origin in (dict, Mapping):
        keys, values = map(_strategy_of, parameters or (str, Any))
        return st.dictionaries(keys, values, max_size=4)
    if isinstance(kind, type) and origin is kind and is_model(kind):
        return _valid_models(kind)
    if isinstance(kind, type) and origin is kind and _is_record(kind):
        return _records(kind)
    if origin not in _COMMON:
        return st.from_type(kind)
    common, rare = st.sampled_from(_COMMON[kind]), st.from_type(kind)
    return st.integers(0, 4).flatmap(lambda choice: rare if choice == 4 else common)


def _is_record(kind: type) -> bool:
    return any(written_annotations(base) for base in kind.__mro__)


@st.composite
def _records(draw: st.DrawFn, record: type) -> Any:
    try:
        return draw(st.from_type(record))  # the program may have registered a strategy
    except hypothesis.errors.InvalidArgument:  # Hypothesis has no values for a field with ``Any``
        hints = hints_of(record)
        names = hints if issubclass(record, dict) else signature_of(record).parameters
        fields = {name: _strategy_of(hints[name]) for name in names if name in hints}
        return record(**draw(st.fixed_dictionaries(fields)))


@st.composite
def _valid_models(draw: st.DrawFn, model: type) -> Any:
    try:
        # The program may have registered a strategy. Otherwise Hypothesis ignores some constraints.
        with warnings.catch_warnings(action="ignore", category=hypothesis.errors.HypothesisWarning):
            return draw(st.from_type(model))
    except ValueError, hypothesis.errors.InvalidArgument:
        return draw(_strategy_of_model(model))


def _strategy_of_model(model: Any) -> st.SearchStrategy[Any]:
    """Return instances of a model of pydantic that its constraints and validators accept."""
    required: dict[str, st.SearchStrategy[Any]] = {}
    optional: dict[str, st.SearchStrategy[Any]] = {}
    for name, field in model.model_fields.items():
        alias = field.validation_alias
        fields = required if field.is_required() else optional
        fields[alias if isinstance(alias, str) else name] = _strategy_of_field(field)

    def create(values: Arguments) -> Any:
        try:
            return model(**values)
        except ValueError:
            return None

    instances = st.fixed_dictionaries(required, optional=optional).map(create)
    return instances.filter(lambda instance: instance is not None)


def _strategy_of_field(field: Any) -> st.SearchStrategy[Any]:
    def constraint(*names: str) -> Any:
        values = (getattr(item, name, None) for item in field.metadata for name in names)
        return next((value for value in values if value is not None), None)

    def of_kind(kind: Any) -> st.SearchStrategy[Any]:
        if kind is str and (pattern := constraint("pattern")):
            return st.from_regex(pattern, fullmatch=True)
        if kind is str and (length_min := constraint("min_length")):
            return st.text("ab1", min_size=length_min, max_size=constraint("max_length"))
        limits = constraint("ge", "gt"), constraint("le", "lt")
        if kind in _BETWEEN and limits != (None, None):
            return _BETWEEN[kind](*limits)
        return _strategy_of_kind(kind)

    return st.one_of([of_kind(kind) for kind in _alternatives(field.annotation)])


def _classes_of(hint: Any) -> tuple[type, ...]:
    """Return the classes that a hint allows with any of their values, unlike ``list[int]``."""
    if isinstance(hint, typing.NewType):
        return _classes_of(hint.__supertype__)
    if len(kinds := _alternatives(hint)) > 1:
        return tuple(each for kind in kinds for each in _classes_of(kind))
    if kinds == (Any,):
        return (int, str)
    return (hint,) if isinstance(hint, type) and hint not in (bool, type(None)) else ()


def _extremes_of(hint: Any) -> list[Any]:
    origins = [typing.get_origin(kind) or kind for kind in _alternatives(hint)]
    return [value for origin in origins for value in EXTREMES.get(origin, ())]
