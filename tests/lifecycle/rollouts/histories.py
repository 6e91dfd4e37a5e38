"""Histories in which one rule of a rollout alone prevents a loss or an outage."""

from consensus.testing.lifecycle import History, Setup, Step

_PAUSE = [Step("publish"), Step("roll", count=1)]

SOURCE_NEEDS_LOG = History(
    Setup(("Till",), snapshot_entries=3),
    [
        Step("publish", change="class attribute"),
        Step("roll"),
        Step("publish"),
        Step("upgrade", member=2),
        Step("outlast"),
    ],
)
"""A blocked member has a long log, and the leader's snapshot would lack a class attribute."""

THREE_LABELS = History(
    Setup(("Till",)), [*_PAUSE, Step("publish"), Step("upgrade", member=1, elections=6)]
)
"""The second member is prepared, and has no majority. Only the third applies commands."""

CRASH_IN_PAUSE = History(
    Setup(("Till",)),
    [
        Step("stop", member="all"),
        *_PAUSE,
        Step("deploy", how="crash"),
    ],
)
"""No saved state has the last sale of the pause. Only the first member has never applied it."""

INTERRUPTED_ROLLBACK = History(
    Setup(("Till",)),
    [
        Step("publish"),
        Step("roll", order=(0, 1), count=2),
        Step("upgrade", member=0, release=0, elections=20),
        Step("upgrade", member=1, release=0, elections=20),
    ],
)
"""The rollout has not reached the third member, so the rollback must not wait for that member."""

ROLLBACK_PAST_SCRIPT = History(
    Setup(("Receipts",)),
    [
        Step("publish", change="migration"),
        Step("roll"),
        Step("upgrade", member=0, release=0, elections=6),
        Step("upgrade", member=1, release=0, elections=6),
        Step("end_rollout", goes_back=False),
    ],
)
"""A majority restarts with a program that is missing a SQL script, which has converted prices."""

ROLLBACK_PAST_MISSED_MIGRATION = History(
    Setup(("Till",), snapshot_entries=3),
    [
        Step("publish", change="migration", shapes="rows"),
        Step("roll", order=(1,), count=1),
        Step("outlast"),
        Step("interrupt", phase="migrating", victim="first", fault="former program"),
        Step("end_rollout", goes_back=False),
    ],
)
"""The old program can use the data of one member, which has stopped just before its migration."""

ROLLBACK_BEFORE_FINISH = History(
    Setup(("Till",), size=2, founders=2),
    [
        Step("publish", change="migration", shapes="rows"),
        Step("interrupt", phase="migrating", victim="other", fault="former program"),
        Step("end_rollout", goes_back=False),
    ],
)
"""Only one member has migrated, so the switch stays open. The old program cannot start there."""

ROWS_CHANGE_IN_PAUSE = History(
    Setup(("Till",), snapshot_entries=3),
    [
        Step("publish", change="migration", shapes="rows"),
        Step("roll", count=1),
        Step("outlast"),
        Step("roll"),
    ],
)
"""Commands change rows that the first member has converted, and a snapshot replaces its log."""

CRASHES_IN_ADOPTION = History(
    Setup(("Till",), earlier=True),
    [
        Step("crash", member="all"),
        Step("end_upgrade"),
        Step("crash", member="leader"),
        Step("await_label"),
        Step("crash", member="all"),
        Step("publish"),
        Step("roll"),
    ],
)
"""Members replay commands from before the label, both without and with it."""
