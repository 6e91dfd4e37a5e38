"""Says how to deploy a fix, which depends on whether the program or its host chooses the label."""

from __future__ import annotations

import json

_overriding_label: str | None = None


def override_label(label: str) -> None:
    """Give all programs in this process a label that their host has chosen."""
    global _overriding_label
    _overriding_label = label


def overriding_label() -> str | None:
    """Return the argument of ``override_label``, or None."""
    return _overriding_label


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
