"""Two owners acquire and renew one lock. The times at which they rely on it must not overlap."""

from __future__ import annotations

import itertools
from datetime import timedelta

from hypothesis import strategies as st

from consensus.testing.lifecycle import Subject, Violation
from consensus.testing.lifecycle.registry import invariant
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import Run
from statemachines import Locks
from statemachines.recipes.leases import VALID_SHARE
from tests.lifecycle.switches.run import SwitchRun

TTL_MS = 3000
VALID = timedelta(milliseconds=TTL_MS * VALID_SHARE)


def subject() -> Subject:
    calls = [{"name": "lock", "owner": owner, "ttl_ms": TTL_MS} for owner in ("one", "two")]
    arguments = {name: None for name in dir(Locks) if Locks.kind(name)}
    return Subject(Locks, arguments={**arguments, "acquire": st.sampled_from(calls)})


@invariant
def a_lock_has_one_holder(run: Run, replay: ModelReplay) -> None:
    """An owner relies on the lock from the answer until ``VALID`` after its request."""
    if not isinstance(run, SwitchRun):
        return
    answered = [call for call in run.records.calls if call.machine == "Locks" and call.answers]
    grants = [call for call in answered if (call.answers[0].value or {}).get("held")]
    run.counts["event lock granted"] = len(grants)
    for first, second in itertools.combinations(grants, 2):
        begins = max(first.ended.time, second.ended.time)
        ends = min(first.began.time, second.began.time) + VALID
        if first.arguments["owner"] != second.arguments["owner"] and begins < ends:
            raise Violation(7, "two holders", f"{first} and {second} at {begins}")
