"""What needs an operator's attention: each problem has a stable code, a severity and a text.

``Code`` is the catalogue. A code never changes its meaning, because alerts and programs test for
it; a text may change with each release. The docstring of a code is its entry in the manual, in
Markdown: ``python -m docs.tools.sections`` writes that page. The first paragraph says what
has happened, and the page puts the remedy after it.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Self

__all__ = ["Code", "Problem", "Severity"]

_WARNING_PREFIX: Final = "warning: "

HOW_TO_DEPLOY: Final = "Deploy the correction."
"""Part of each remedy that changes the code. ``labels.how_to_deploy_fix`` has the exception."""
_HOW_TO_SWITCH: Final = "Deploy corrected code with `raftyard switch --machine`."
"""No switch begins by itself while the states differ."""


class Severity(enum.StrEnum):
    """Whether a problem makes the health check fail."""

    WARNING = "warning"
    """Only a strict health check fails."""
    ERROR = "error"
    """Every health check fails."""


_WARNING, _ERROR = Severity


class Code(enum.StrEnum):
    """The kinds of problems. Each has a usual ``severity`` and a ``remedy``."""

    severity: Severity
    remedy: str

    def __new__(cls, value: str, severity: Severity = _ERROR, remedy: str = "") -> Self:
        code = str.__new__(cls, value)
        code._value_, code.severity, code.remedy = value, severity, remedy
        return code

    # -- The group and its members
    NO_LEADER = (
        "no-leader",
        _ERROR,
        "Start a majority of the voters, and check their network. If their data are lost, see "
        '"Recover from a lost majority" in the manual.',
    )
    """The member that was asked reaches no majority, so the group answers no calls there. The
    members' logs name each peer that cannot be reached, and the reason. If the member finds that a
    port is closed or an address has changed, it reports that with another remedy.

    See [Recover from a lost majority](MEMBERS.md#recover-from-a-lost-majority).
    """
    NOT_READY = "not-ready", _ERROR, "Wait, or resolve the other problems of the member."
    """The member knows a leader, but has not confirmed a read in time: it catches up, is paused or
    is overloaded.
    """
    MEMBER_UNREACHABLE = "member-unreachable", _WARNING, "Start the member, or replace it."
    """The named member is stopped, has halted, or is cut off. Its own endpoint or its log tells
    which.

    See [A member without its data](MEMBERS.md#a-member-without-its-data).
    """
    MEMBER_REFUSED = (
        "member-refused",
        _WARNING,
        "Correct the cause that the text names, and restart the member.",
    )
    """A process answers at the member's address, but it and its peers refuse each other, for
    example because of another secret, an earlier release or another data directory. A follower also
    reports this problem if it cannot connect to a member that the leader reaches.
    """
    MEMBER_REPLACED = (
        "member-replaced",
        _WARNING,
        "Check that the member's volume is mounted. The warning ends after a day.",
    )
    """A member has started with an empty directory, and has
    [replaced](MEMBERS.md#automatic-replacement) the member that had its address. No data are lost.

    Stop a rollout that has a wrong mount. While the warning lasts, a further replacement needs
    `raftyard member remove`.
    """
    OTHER_GROUP = (
        "other-group",
        _ERROR,
        "Correct a wrong address. Otherwise stop the members of one group, empty their "
        "directories, which loses their writes, and let them join the other.",
    )
    """Another group answers at the address of a member, or the endpoints of a client belong to
    different groups. It is a warning on a member to which another group only tries to connect.

    See [Two groups](MEMBERS.md#two-groups).
    """
    MEMBER_HALTED = "member-halted", _ERROR, "Remove the cause, and start the member again."
    """The member applies no commands any more, and the text says why. See
    [Commands that stop members](FAILURES.md).

    If a command halts all members, its [fix](PRODUCTION.md#fix-a-release-that-has-started) needs
    the group's label, which the text names.
    """
    REDUNDANCY_LOST = (
        "redundancy-lost",
        _WARNING,
        "Stop no further voter until these voters have caught up. Their other problems say what "
        "each needs.",
    )
    """The named voters are unreachable, paused, without a state, or have another program. So the
    group tolerates fewer failures than its size allows.
    """
    NOT_JOINED = "not-joined", _ERROR, "Start or remove the members that are down, and wait."
    """The group cannot add or promote this member, and the text says why.

    - If an address cannot be reached, [correct the join](MEMBERS.md#correct-a-failed-join).
    - If a peer refuses the member, see [the errors at the start](#a-member-does-not-start).
    - If all members that it knew were removed, restart it with the address of a current member in
      `join`. It can join another group instead until it has received data.
    - If it `waits for the state of the leader`, a large state may be under way. If the problem
      stays, read the leader's status and log.
    - If the leader is [paused](#paused-members), apply the remedy in the leader's status.
    """
    ADDRESSES_NOT_STORED = "addresses-not-stored", _ERROR, "Start a majority of the voters."
    """A change of addresses needs a majority. Members that have moved too need
    [the new addresses](MEMBERS.md#change-addresses).
    """
    ADDRESS_UNUSED = (
        "address-unused",
        _ERROR,
        "Start that member at its new address, or correct the arguments.",
    )
    """This member's arguments have a new address for another member, but no member has started
    there.
    """
    STATE_DISCARDED = (
        "state-discarded",
        _ERROR,
        "Start the other members, and wait. If all report this, stop them, copy their directories, "
        "and start one with --force-new-cluster or restore a backup.",
    )
    """The member is being [rebuilt](MEMBERS.md#rebuild-a-member), and waits for the state of an
    intact member. The text names the cause and the directories with the member's earlier files.

    A member that [continues alone](MEMBERS.md#recover-from-a-lost-majority) rebuilds the state from
    its own snapshot and log. If they are incomplete, only a backup helps.
    """
    TASK_FAILING = "task-failing", _ERROR, "Read the task's error in the member's log."
    """The named background task, such as the renewal of certificates, has raised an exception. The
    member restarts the task, and the problem ends when the task has recovered.
    """
    DISK_LOW = "disk-low", _WARNING, "Free space or inodes on that disk, or enlarge it."
    """The disk of the data directory is nearly full, and a full disk halts the member. The member
    needs 128 MiB for its log, and room for a second copy of its largest file, such as a snapshot.
    It also warns if the free space is below both 5% of the disk and 1 GiB, or the free inodes
    (`df -i`) are below 100, or below both 5% and 10,000.

    Do not delete files of the log. The warning ends within 10 seconds, without a restart.
    """

    # -- Secrets and certificates
    SECRET_CHANGING = (
        "secret-changing",
        _WARNING,
        "Give each member the new secret as its own, and accept the former. Once all clients use "
        "the new secret too, restart each member with only that one.",
    )
    """The member accepts a second secret, so the former secret is not revoked yet. The text says
    how many connections use that secret or its credentials, or when the last connection ended.

    See [Change the secret](SECRETS.md#change-the-secret).
    """
    CERTIFICATE_EXPIRING = (
        "certificate-expiring",
        _WARNING,
        "Renew the file, or remove an authority that is unused. No restart is needed.",
    )
    """A certificate in the file of the named flag is in the last tenth of its life, and has less
    than 30 days left. If the certificate may be unused, such as a second authority in a CA file,
    its expiry causes no error. The warning then lasts as long again, or until you remove it.

    See [Renew certificates](SECRETS.md#renew-certificates).
    """
    CERTIFICATE_EXPIRED = "certificate-expired", _ERROR, "Renew the file. No restart is needed."
    """Open connections continue, but new connections fail, also those of `raftyard status`. The
    member's log and its metrics port show the problem.

    See [Renew certificates](SECRETS.md#renew-certificates).
    """
    CERTIFICATE_UNUSABLE = (
        "certificate-unusable",
        _WARNING,
        "Correct the file. No restart is needed.",
    )
    """A changed file cannot be loaded, or would not work, so the member keeps the former files of
    that port in use. A certificate that is not valid yet is loaded when its validity begins. If the
    files in use fail every handshake, for example by a wrong key usage, the problem is an error.

    See [Renew certificates](SECRETS.md#renew-certificates).
    """

    # -- Paused members
    # A paused member answers no calls. [Commands that stop members](FAILURES.md) explains the vote
    # and the skipping of a command. Skipping can lose an acknowledged command, so try the other
    # remedies first.
    VOTE_PENDING = (
        "vote-pending",
        _ERROR,
        "Start the members that have not voted. If they are lost, run `raftyard skip`.",
    )
    """A command has failed on this member with an error that may come from the host or from the
    argument, so the member asks the others. That usually ends by itself.

    A member that has never run can be removed instead.
    """
    VOTE_UNDECIDABLE = (
        "vote-undecidable",
        _ERROR,
        "Remove the cause of the error and restart the member, or run `raftyard skip`.",
    )
    """Another member may have applied and acknowledged the failed command, and cannot say so. If
    that member was removed, only a skip helps. If it was restarted, the command may have succeeded
    earlier, for example with more memory.

    Before a skip, start any member that the text names as not answering, because its vote can still
    keep the command. The PySyncObj engine does not count a member that was removed before the vote
    began.
    """
    STATE_NEEDED = (
        "state-needed",
        _ERROR,
        "Start a voter that has applied the command, or remove the cause and restart this member.",
    )
    """The command has failed here and succeeded on another member.

    Only the restart works on the PySyncObj engine, or if only a learner has applied the command,
    because a learner cannot send its state.

    The problem also occurs if the command has failed on all members, at different places. This
    member then needs the state of the member whose result the group has chosen. If that member was
    removed during the vote, or you have since skipped an earlier command, no member has that state:
    skip this command too.
    """
    SKIPPED_COMMAND_APPLIED = (
        "skipped-command-applied",
        _ERROR,
        "Start the member that has skipped the command.",
    )
    """This member has applied a command that was skipped on another member.

    If that member is lost, skip the index in the text: the group then keeps the command.
    """
    SKIP_PENDING = (
        "skip-pending",
        _ERROR,
        "A majority must run: skip the command on each member that it has stopped.",
    )
    """The group has not agreed yet to skip a command. A learner cannot skip a command for the
    group, and waits for the leader's state instead.
    """
    PAUSED_ON_REQUEST = "paused-on-request", _ERROR, "To continue, start it without pause_at."
    """The member was started with `pause_at`."""

    # -- States that differ
    # The members keep running after these problems, and each answers from its own state. Do not
    # rebuild a member before you know which state is right, because a rebuild discards that
    # member's state.
    STATE_DIFFERS = (
        "state-differs",
        _ERROR,
        "`raftyard diff` shows the values. The majority is not always right, so back up every "
        f"member. {_HOW_TO_SWITCH} Then rebuild those that differ.",
    )
    """The named attribute has different values on the members. Usually a command has used the
    clock, random numbers, a file or the order of a set, or a query has changed the state. Or the
    program was changed [without a switch](PRODUCTION.md#deploy-a-release).

    1. Run `raftyard diff` with the endpoints of all members. It shows the first values that differ,
       such as `orders[217].total`. Find the call with `checking=True` in a test, and correct it.
       See the [rules](WRITING.md#rules-for-commands).
    2. Save the state of each member:
       `raftyard backup save a.backup --serializable --endpoints ADDRESS_OF_A`.
    3. Deploy the correction with [`raftyard switch`](DEPLOYMENTS.md#raftyard-switch), because a
       rollout refuses states that differ. The deployment warns, and does not repair the states.
    4. Make a member with the right state the leader, and [rebuild](MEMBERS.md#rebuild-a-member) the
       members that differ.
    """
    STATE_CHANGED_OUTSIDE = (
        "state-changed-outside",
        _ERROR,
        f"Make the change in a method with @command. {_HOW_TO_SWITCH} Then rebuild the member. "
        "checking=True names such a query.",
    )
    """A query, or code that uses the machine's object instead of its proxy, has changed an
    attribute on this member. The other members lack the change, and a crash loses it.
    """
    REPLAY_DIFFERS = (
        "replay-differs",
        _ERROR,
        "If the program has changed, restart this member with the former program, and then "
        "rebuild it. Otherwise find the code that is not deterministic with checking=True.",
    )
    """After a crash, the member has applied its log again, and has reached another state than
    before. Code or a constant has changed, `__init__` or a command is not deterministic, or the
    state was changed outside a command.

    A [rebuild](MEMBERS.md#rebuild-a-member) needs a leader without this problem. Afterwards, deploy
    the change with a [switch](PRODUCTION.md#deploy-a-release).
    """
    RULE_BROKEN = (
        "rule-broken",
        _ERROR,
        f"Correct the method that the checking mode has found. {HOW_TO_DEPLOY}",
    )
    """It appears only with `checking=True` and in the test fixture.

    - `is not deterministic`: the command has read the clock or random numbers, or two runs had
      different effects. Use `context.now()` and `context.random()`, and sort sets.
    - `raised after it had changed`: the changes of the failed command remain. Raise before the
      first change, or use `@command(atomic=True)`.
    - `is a query, but changed`: a query runs on one member only. Make the method a command, or let
      it change nothing.
    """

    # -- Programs that differ
    CODE_DIFFERS = (
        "code-differs",
        _WARNING,
        "If an effect has changed, a call makes the states differ: give the program a new label, "
        "and deploy it.",
    )
    """Two members run different code for one command. That is expected during an upgrade, and ends
    with the upgrade.

    See [Deploy a release](PRODUCTION.md#deploy-a-release).
    """
    REPLAYED_WITH_NEW_CODE = (
        "replayed-with-new-code",
        _ERROR,
        "If that code has the same effect, restart the member. Otherwise restart it with the "
        "former program, and then rebuild it.",
    )
    """The member has not saved its state before an upgrade, so it has applied old calls of a
    command with changed code. See also [`replay-differs`](#replay-differs).

    After a halt or an unstorable state, a [fix](PRODUCTION.md#fix-a-release-that-has-started) has
    to apply these calls, so the member only logs a warning.
    """
    ENVIRONMENT_DIFFERS = (
        "environment-differs",
        _ERROR,
        "Give all members the same libraries and settings.",
    )
    """The members have different [versions of SQLite](SQLITE.md#versions-of-sqlite), different
    settings of the database, or different SQL functions. The text names both values.
    """
    SWITCH_OPEN = "switch-open", _WARNING, "Wait for the end of the switch."
    """Commands wait for a [switch](DEPLOYMENTS.md#what-happens-during-a-switch).

    If the switch waits for you, the status names the members to restart, and how to roll back.
    The problem is an error if commands cannot resume until you start a member.
    """
    LABEL_DIFFERS = "label-differs", _ERROR, "Start the member with the group's program."
    """The member's program has another label than the group, so the member applies no commands. It
    forwards clients' calls to the leader; its own proxies do not work.

    If the group should run the member's program next,
    [deploy that program](PRODUCTION.md#deploy-a-release).
    """
    LABEL_INCOMPLETE = (
        "label-incomplete",
        _WARNING,
        "Add the named modules to source_label. Without sources, write the label at build time.",
    )
    """Commands use code that `source_label` does not hash: a module that the call does not name, or
    a module that is installed without its source. A release that changes only that code keeps the
    label, so old and new code would run side by side, and the members could diverge.

    See [Code outside the label](CHECKS.md#code-outside-the-label).
    """
    ROLLOUT_OPEN = "rollout-open", _WARNING, "Restart the next member when this member is ready."
    """The member has a program with `auto_switch` and a new label. It prepares that program, or
    waits for a majority of the voters. Meanwhile it votes, but applies no commands.

    The status names the member to restart next.
    """
    ROLLOUT_FAILED = (
        "rollout-failed",
        _ERROR,
        "Start the member with a corrected program, or with the group's program.",
    )
    """The group does not switch to the member's program, and the text says why. No data have
    changed. After an aborted switch, a clean restart of the member tries again.
    """
    ROLLOUT_PAUSED = (
        "rollout-paused",
        _WARNING,
        "Restart the other members with the new program, or these members with the former one.",
    )
    """The named members have had a new program for five minutes, and apply no commands. If the
    other voters fail, commands wait until a member runs the former program.
    """
    RELEASE_WAITS = "release-waits", _WARNING, "Start each with this release, or remove it."
    """The named members run an earlier release of Raftyard, or have not connected since this member
    started. The group [keeps its former behaviour](../project/UPGRADING.md#the-activation) until
    all members have this release and a command has run.
    """
    VERSION_WAITS = "version-waits", _WARNING, "Start each such member, or remove it."
    """The named members have never run, so their programs may lack a machine's
    [version](CHANGING.md#migrations).
    """

    # -- Stored data
    PROGRAM_CHANGED = (
        "program-changed",
        _WARNING,
        HOW_TO_DEPLOY,
    )
    """The [check of a release](CHANGING.md#check-a-program) has found a change of the program, for
    example a field that "would not get the stored values". The status names the declaration that
    the change needs.

    - `the program of member`: that member could not run a pending timer. Before the timer is due,
      give all members a program that accepts both forms of the call.
    - `in a snapshot of another member`: that member's classes give stored values another meaning
      than this member's. Declare the rename, and [rebuild](MEMBERS.md#rebuild-a-member) this
      member.
    """
    ATTRIBUTES_RENAMED = (
        "attributes-renamed",
        _WARNING,
        f"If an attribute was renamed, declare it in __renamed_fields__. {_HOW_TO_SWITCH} Then "
        "rebuild this member.",
    )
    """The snapshot has an attribute that the machine does not use, and lacks another. Commands may
    have changed the new attribute meanwhile.

    The [rebuild](MEMBERS.md#rebuild-a-member) needs a leader without this problem.
    """
    SLOTS_MISSING = (
        "slots-missing",
        _ERROR,
        "Restore the data of the attributes. If they are new, restart the member after a command.",
    )
    """A snapshot from before release 0.4 lacks attributes that the class declares as slots. See
    [Upgrading](../project/OLDER_RELEASES.md#from-010).
    """
    TYPE_NOT_RESTORED = (
        "type-not-restored",
        _ERROR,
        f"Convert the value in load_state. {HOW_TO_DEPLOY}",
    )
    """Your `load_state` has left a plain `dict` or `list` where `__init__` creates a subclass, such
    as a `defaultdict`.
    """
    STATE_UNSTORABLE = (
        "state-unstorable",
        _ERROR,
        "Remove the value with a command, or register its type.",
    )
    """The state contains a value of an unsupported type, such as a lock or an open file. The text
    names the path to the value. The member writes no snapshots, so its log grows; no data are lost.

    No switch can begin. So a release that [registers the type](TYPES.md#other-types), or that
    stores another value, [needs the group's label](PRODUCTION.md#fix-a-release-that-has-started).
    The text names that label.
    """
    ATTRIBUTE_NOT_STORED = (
        "attribute-not-stored",
        _ERROR,
        f"Keep the value in the machine's state. {HOW_TO_DEPLOY}",
    )
    """A command has changed an object that snapshots do not contain.

    - An object in the body of the class belongs in `__init__`. A clean stop writes no snapshot
      meanwhile, so that the corrected program can apply the log again. That program
      [needs the group's label](PRODUCTION.md#fix-a-release-that-has-started), which the text names.
    - A Python attribute of a `SqliteMachine` belongs in a table. A restart loses the change.
    """

    # -- Migrations
    MIGRATION_FAILED = "migration-failed", _ERROR, f"Correct the migration. {HOW_TO_DEPLOY}"
    """A migration or a SQL script has failed. The text says when.

    - After a failed trial, no data have changed, so you can also
      [deploy the former release](PRODUCTION.md#roll-back).
    - In a switch after the trial, you can also
      [restore the kept backup](DEPLOYMENTS.md#the-way-back-after-migrate), which loses no command.
      If the migration has succeeded on another voter, the member takes that state by itself.
    - Outside a switch, the former version stays active, and you can also
      [correct the data](ROLLING.md#a-migration-without-a-switch).
    """
    MIGRATION_EDITED = (
        "migration-edited",
        _ERROR,
        f"Undo the edit, and append a new migration. {HOW_TO_DEPLOY}",
    )
    """A SQL script runs once, so a later edit has no effect. An edited comment is a warning."""
    MIGRATION_UNKNOWN = "migration-unknown", _ERROR, "Deploy a release that has all scripts."
    """The database has more migrations than this member's program. That is a warning if the
    missing scripts only add tables, columns, views or non-unique indexes. See
    [Roll back](CHANGING.md#roll-back).
    """

    # -- Clocks and timers
    # The clocks concern the dates of `context.now()`, and not the order of commands.
    CLOCK_DIFFERS = "clock-differs", _WARNING, "Check the time synchronization of its host."
    """The clock of this member differs from the group's time by more than 3 s."""
    GROUP_TIME_AHEAD = "group-time-ahead", _WARNING, "If those clocks are wrong, set them."
    """The group's time is ahead of the clocks of a majority: wrong clocks have set it forward, or
    the clocks were set back. The group's time never steps back by itself.

    If the clocks are right, [correct the group's time](TIME.md#correct-a-wrong-time).
    """
    TIMER_FAILING = (
        "timer-failing",
        _WARNING,
        f"Correct the command or its data; a member's log has the error. {HOW_TO_DEPLOY} Then set "
        "the timer again.",
    )
    """The command of a timer has raised another exception than `Refused`, or has
    [failed by a vote](FAILURES.md). `raftyard timers` names the timer and its arguments.

    A periodic timer keeps running, unless a vote has ended it. The warning
    [ends with the next successful run](MONITORING.md#timers-and-consumers), or after a day.
    """
    TIMERS_DIFFER = (
        "timers-differ",
        _WARNING,
        "Once all members run one release, let a command cancel or set them again, or rebuild the "
        "member whose timers are wrong.",
    )
    """A command has set other timers on another member, because its code differs or is not
    deterministic.
    """
    TIME_ZONE_UNKNOWN = (
        "time-zone-unknown",
        _WARNING,
        "Install or update the package tzdata, and restart this member.",
    )
    """The leader's host lacks the zone of a [daily or weekly timer](TIME.md#at-a-local-time), so
    the timer waits.
    """

    # -- Consumers, queries and backups
    CONSUMER_STUCK = (
        "consumer-stuck",
        _WARNING,
        "Start the consumer, or read its log. `raftyard consumer` can skip an event or remove it.",
    )
    """A named consumer has had events for 30 s, and has handled none. It does not run, or fails at
    one event again and again.

    `raftyard consumer move` passes over an event, and `raftyard consumer remove` removes a
    consumer.
    """
    CONSUMER_BEHIND = (
        "consumer-behind",
        _WARNING,
        "Run the consumer, or remove it with unsubscribe().",
    )
    """A named consumer is behind by half of the events that the group keeps for it."""
    CONSUMER_MISSED_EVENTS = (
        "consumer-missed-events",
        _WARNING,
        "Repair their effects from the state, then subscribe with skip_missed=True.",
    )
    """A named consumer was so far behind that the group has dropped events before the consumer had
    handled them.
    """
    QUERY_STUCK = (
        "query-stuck",
        _ERROR,
        f"Wait or restart the member. Then shorten the query. {HOW_TO_DEPLOY}",
    )
    """A [slow query](CALLS.md#slow-calls) holds this member's state, and clients take their calls
    to other members.
    """
    BACKUP_FAILED = "backup-failed", _WARNING, "Check the directory of the backups and its disk."
    """A [scheduled backup](BACKUP.md#scheduled-backups) has failed for the reason in the text, such
    as a full disk. The member keeps the earlier backups, and tries again.
    """
    BACKUP_MISPLACED = "backup-misplaced", _WARNING, "Mount the volume, and give its absolute path."
    """The directory looks like `s3://bucket` or `host:/path`, so the backups are in a local folder
    of that name.
    """
    BACKUP_OVERDUE = (
        "backup-overdue",
        _WARNING,
        "Check the member that saves backups and its log. Run `raftyard backup save` meanwhile.",
    )
    """A scheduled backup is late by half of its interval. A backup needs a majority, and a
    directory that accepts it.
    """

    # -- Other problems
    OTHER = "other", _ERROR, "Follow the text, which is from a machine or from another release."
    """The method `problems` of your own machine on disk has returned the text, or a member of a
    later release has an unknown code. It can also be a warning.
    """


COMMANDS_WAIT_CODES = (Code.SWITCH_OPEN, Code.LABEL_DIFFERS, Code.ROLLOUT_OPEN, Code.ROLLOUT_FAILED)
"""A member with one of these problems has its state, but applies no commands."""
NEEDS_RELEASE_CODES = (
    Code.RULE_BROKEN,
    Code.CODE_DIFFERS,
    Code.PROGRAM_CHANGED,
    Code.TYPE_NOT_RESTORED,
    Code.MIGRATION_FAILED,
    Code.MIGRATION_EDITED,
    Code.TIMER_FAILING,
    Code.QUERY_STUCK,
)
"""Their remedies deploy a new release. A member without ``auto_switch`` adds how to do that."""
NEEDS_LOG_CODES = (Code.STATE_UNSTORABLE, Code.ATTRIBUTE_NOT_STORED)
"""With one of these problems, only the log has all data of a machine in memory."""

_own_remedies: Final[dict[Code, str]] = {}


def use_remedies(remedies: Mapping[Code, str]) -> None:
    """Give the problems that this process creates other remedies than those of their codes."""
    _own_remedies.update(remedies)


def remedy_of(code: Code) -> str:
    """Return the usual remedy for a problem of this process."""
    return _own_remedies.get(code, code.remedy)


class Problem(str):
    """Something that needs attention. As a string it is its text, after "warning: " for a warning.

    Args:
        code: its kind.
        text: what has happened. It quotes no stored values and no arguments.
        subjects: the names of what it concerns, such as members or an attribute.
        severity: by default that of the code.

    Attributes:
        cause: the text without the remedy, with which some texts end.
    """

    code: Code
    text: str
    subjects: tuple[str, ...]
    severity: Severity
    cause: str
    _remedy: str

    def __new__(
        cls, code: Code, text: str, subjects: Iterable[str] = (), severity: Severity | None = None
    ) -> Self:
        severity = severity or code.severity
        problem = super().__new__(cls, _WARNING_PREFIX + text if severity is _WARNING else text)
        problem.code, problem.text, problem.severity = code, text, severity
        problem.subjects = tuple(subjects)
        problem.cause, problem._remedy = text, remedy_of(code)
        return problem

    def __getnewargs__(self) -> tuple[Any, ...]:
        return self.code, self.text, self.subjects, self.severity

    @classmethod
    def of(cls, text: str) -> Problem:
        """Return a problem unchanged, or read a plain text, such as that of a machine."""
        if isinstance(text, Problem):
            return text
        severity = _WARNING if text.startswith(_WARNING_PREFIX) else _ERROR
        return cls(Code.OTHER, text.removeprefix(_WARNING_PREFIX), severity=severity)

    @property
    def is_warning(self) -> bool:
        """Whether only a strict health check fails."""
        return self.severity is _WARNING

    @property
    def remedy(self) -> str:
        """What to do: the advice for this situation, or else the remedy of the code."""
        return self._remedy

    def as_warning(self) -> Problem:
        """Return this problem with the severity of a warning."""
        return Problem.from_json(self.to_json() | {"severity": _WARNING})

    def to_json(self) -> dict[str, Any]:
        """Return the fields as JSON values."""
        return {
            "code": self.code.value,
            "severity": self.severity.value,
            "text": self.text,
            "subjects": list(self.subjects),
            "cause": self.cause,
            "remedy": self.remedy,
        }

    @classmethod
    def from_json(cls, fields: Mapping[str, Any]) -> Problem:
        """Read the result of ``to_json``. A code of a later release becomes ``OTHER``."""
        code = next((each for each in Code if each == fields["code"]), Code.OTHER)
        problem = cls(code, fields["text"], fields["subjects"], Severity(fields["severity"]))
        problem.cause = fields.get("cause", problem.text)
        problem._remedy = fields.get("remedy", remedy_of(code))
        return problem


def advised(code: Code, cause: str, subjects: Iterable[str] = (), *, remedy: str = "") -> Problem:
    """Return a problem whose text ends with its remedy, as a log line or an exception needs it.

    A ``remedy`` that depends on the situation replaces that of the code. It has no full stop.
    """
    advice = remedy or remedy_of(code).removesuffix(".")
    problem = Problem(code, f"{cause}. {advice}", subjects)
    problem.cause, problem._remedy = cause, f"{advice}."
    return problem


def cause_of(message: str | Exception) -> str:
    """Return a text, a problem or an error without the remedy that ``advised`` has appended."""
    first = message.args[0] if isinstance(message, Exception) and message.args else message
    return first.cause if isinstance(first, Problem) else str(message)


def problem_fields(problems: Sequence[str]) -> dict[str, Any]:
    """Return the fields in which a status or a health check has its problems as JSON."""
    details = [Problem.of(problem).to_json() for problem in problems]
    return {"problems": [*map(str, problems)], "problem_details": details}


def problems_in(answer: Mapping[str, Any]) -> tuple[Problem, ...]:
    """Read the result of ``problem_fields``. A member before release 0.5 sends only the texts."""
    if "problem_details" in answer:
        return tuple(map(Problem.from_json, answer["problem_details"]))
    return tuple(map(Problem.of, answer.get("problems", ())))
