"""The label of a program, which its machines declare with the class argument ``label``."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

from consensus.errors import ConfigError
from consensus.machines.adapter import Adapter
from consensus.machines.source.distributions import distribution_of
from consensus.machines.source.sources import require_sources

LABEL_CHARACTERS_MAX: Final = 100

_overriding_label: str | None = None


def override_label(label: str) -> None:
    """Give all programs in this process a label that their host has chosen."""
    global _overriding_label
    _overriding_label = label


def how_to_deploy_fix(label: str, *, has_halted: bool = False, is_automatic: bool = False) -> str:
    """Return the advice for a program with this label that halts, or cannot save its state.

    The fix must apply that program's log, which only a program with the same label does. A switch
    would need a saved state. ``is_automatic`` says that the program has ``auto_switch``.
    """
    if not label or _overriding_label is not None:
        return "Deploy corrected code by restarting the members"
    literal = json.dumps(label, ensure_ascii=False)
    flag = "--allow-down " if has_halted else ""
    step = f"deploy it with `raftyard switch {flag}--machine`"
    if is_automatic:
        step = f"restart {'all members at once' if has_halted else 'the members'} with it"
    if has_halted:  # a rolling update would wait for its first pod, which has no majority
        step += "; on Kubernetes, then delete the pods"
    return f"Give corrected code label={literal}, and {step}"


def check_label(label: object) -> None:
    """Raise ``ConfigError`` unless a value can be the label of a program."""
    is_text = isinstance(label, str) and label.isprintable() and label == label.strip()
    if not is_text or len(str(label)) > LABEL_CHARACTERS_MAX:
        raise ConfigError(
            f"a label is printable text of at most {LABEL_CHARACTERS_MAX} characters without "
            f"spaces at its ends, such as 'v2', not {label!r:.120}"
        )


def label_of(adapters: Iterable[Adapter]) -> str:
    """Return the label of the program with these machines; "" if no machine declares a label.

    Raises:
        ConfigError: the machines declare different labels, a label lacks its source, or a program
            with ``auto_switch`` has no label.
    """
    declared = [type(adapter.machine)._raftyard_options for adapter in adapters]
    labels = {options.label for options in declared} - {""}
    for label in labels:
        require_sources(label)
    if len(labels) > 1:
        raise ConfigError(
            f"the machines have the labels {', '.join(map(repr, sorted(labels)))}, but a program "
            "has one label. Declare it in one machine, or use the same constant in each"
        )
    if _overriding_label is not None:
        return _overriding_label
    if not labels and any(options.auto_switch for options in declared):
        raise ConfigError(
            "auto_switch=True needs a label, because only a new label begins a switch. Add the "
            "class argument label=source_label(__name__)"
        )
    return str(next(iter(labels), ""))


def has_auto_switch(adapters: Iterable[Adapter]) -> bool:
    """Return whether a rolling restart deploys the program with these machines."""
    return any(type(adapter.machine)._raftyard_options.auto_switch for adapter in adapters)


def release_name_of(adapters: Iterable[Adapter]) -> str:
    """Return the distribution and version of the machine that declares the label, or ""."""
    kinds = [type(adapter.machine) for adapter in adapters]
    return next((distribution_of(it.__module__) for it in kinds if it._raftyard_options.label), "")
