"""The catalogue of problems.

A code never changes its meaning, because alerts and programs test for it; a text may change with
each release. The docstring of a code is its entry in the manual, in Markdown:
``python -m docs.tools.sections`` writes that page. The first paragraph says what has happened, and
the page puts the remedy after it.
"""

from __future__ import annotations

import enum
from typing import Final, Self

HOW_TO_DEPLOY: Final = "Deploy the fix."
"""Part of each remedy that changes the code. ``fixes.how_to_deploy_fix`` has the exception."""
_HOW_TO_SWITCH: Final = "Deploy the fix with `raftyard switch --machine`."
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

    @property
    def is_data_free(self) -> bool:
        """Whether no message with this code can quote stored data or an exception of your code.

        Such messages describe hosts and networks, so a customer can send them to your support. They
        do contain names, addresses and paths. It is false for ``OTHER``, and therefore for the
        codes of later releases.
        """
        return self in _DATA_FREE_CODES

    # -- The group and its members
    NO_LEADER = (
        "no-leader",
        _ERROR,
        "Start a majority of the voters, and check the network between them. If their data is "
        'lost, see "Recover from quorum loss" in the manual.',
    )
    """This member cannot reach a quorum (a majority of the voting members), so calls to it fail.
    Its log names the peers that it cannot reach, and why. See
    [Recover from quorum loss](MEMBERS.md#recover-from-quorum-loss).
    """
    NOT_READY = "not-ready", _ERROR, "Wait, or resolve the member's other problems."
    """The member knows who the leader is, but could not complete a linearizable read in time. It is
    catching up with the log, paused, or overloaded.
    """
    MEMBER_UNREACHABLE = (
        "member-unreachable",
        _WARNING,
        "First read that member's log, and follow any advice there. Otherwise start the member. "
        "Replace it only if its data is lost.",
    )
    """The named member is stopped, has halted after an error, or is cut off from the network.

    Never [replace a member](MEMBERS.md#a-member-without-its-data) before you know why it has
    stopped. After a [revert of the other hosts](MEMBERS.md#older-copies-of-directories), it has the
    only copy of the latest commands.
    """
    MEMBER_SLOW = (
        "member-slow",
        _WARNING,
        "Fix the cause named in the message, or replace the member.",
    )
    """The named member is running, but [does not keep up](MONITORING.md#slow-members) with the
    group, so it does not count as redundancy. It catches up by itself once the cause is gone.
    """
    MEMBER_REFUSED = (
        "member-refused",
        _WARNING,
        "Fix the cause named in the message. Members reconnect automatically, so restart one "
        "only if it has halted or you change its settings or software.",
    )
    """Connections between two running members are rejected, for example because of a firewall, or a
    different secret, Raftyard release or data directory.
    """
    MEMBER_REPLACED = (
        "member-replaced",
        _WARNING,
        "Check that the member's volume is mounted. The warning clears after a day.",
    )
    """A member started with an empty data directory and
    [automatically replaced](MEMBERS.md#automatic-replacement) the one that used to have its
    address. No data was lost.

    If a deployment is restarting the members with a wrong mount, stop it. While the warning lasts,
    the group replaces no other member automatically.
    """
    OTHER_GROUP = (
        "other-group",
        _ERROR,
        "If an address is wrong, correct it. Otherwise stop one group's members, empty their "
        "data directories (this loses their writes), and have them join the other group.",
    )
    """A member's address or a client's endpoint leads to a
    [different group](MEMBERS.md#two-groups-created-by-accident). If that group is merely trying to
    connect to this member, the problem is a warning.
    """
    MEMBER_HALTED = "member-halted", _ERROR, "Fix the cause, and restart the member."
    """The member has [stopped applying commands](FAILURES.md), and the message says why.

    If a bug halts all members, [deploy the fix under the group's current
    label](PRODUCTION.md#fix-a-release-that-cannot-be-rolled-back), because only code with that
    label may replay the log.
    """
    REDUNDANCY_LOST = (
        "redundancy-lost",
        _WARNING,
        "Do not stop another voter until these voters have caught up. The other problems in the "
        "status say what each of them needs.",
    )
    """The group tolerates fewer failures than a group of its size should. The named voters are
    unreachable, slow or paused, have no state, or run a different program.
    """
    NOT_JOINED = "not-joined", _ERROR, "Start or remove the members that are down, and wait."
    """This member is trying to join, but the group cannot add it or promote it to a voter.

    - If an address is unreachable, [correct the join](MEMBERS.md#correct-a-failed-join).
    - If all the members that it knew have been removed, restart it with the address of a current
      member in `join`.
    - If it `waits for the state of the leader`, a large snapshot may still be on its way. If the
      problem persists, read the leader's status and log.
    """
    ADDRESSES_NOT_STORED = "addresses-not-stored", _ERROR, "Start a majority of the voters."
    """You started this member with new addresses, but the group cannot store them without a quorum.
    If other members have moved too, start them with
    [the new addresses](MEMBERS.md#change-addresses) as well.
    """
    ADDRESS_UNUSED = (
        "address-unused",
        _ERROR,
        "Start that member at its new address, or correct the arguments.",
    )
    """You started this member with a new address for one of its peers, but no member has started at
    that address.
    """
    STATE_DISCARDED = (
        "state-discarded",
        _ERROR,
        "Start the other members, and wait. If all report this, stop them, copy their directories, "
        "and start one with --force-new-cluster or restore a backup.",
    )
    """The member has discarded its state in order to be [rebuilt](MEMBERS.md#rebuild-a-member), and
    is waiting for a copy from a healthy member. The message says where its old files are kept.

    With [`--force-new-cluster`](MEMBERS.md#recover-from-quorum-loss), it uses its own snapshot and
    log instead. If those are incomplete, restore a backup, which
    [`raftyard backup extract --from-backup`](FAILURES.md#restore-the-state-before-a-command) can
    bring up to date. You can also [import](SQLITE.md#import-and-export) an intact SQLite database
    from the kept files, or an export with `--sql` if an index is damaged.
    """
    TASK_FAILING = "task-failing", _ERROR, "Read the task's error in the member's log."
    """The named background task raised an exception, and the member restarts it. As a warning, it
    means that the leader cannot make a snapshot for a member that needs one.
    """
    CLIENT_PORT_CLOSED = (
        "client-port-closed",
        _WARNING,
        "Stop the program that uses the port, or set another client_port=.",
    )
    """A member inside a [web server](PRODUCTION.md#web-applications) cannot open its client port,
    so `raftyard` commands must ask another member. The application is not affected. The member
    opens the port by itself once it is free.
    """
    DISK_LOW = "disk-low", _WARNING, "Free up space or inodes on that disk, or enlarge it."
    """The disk that holds the data directory is running out of space or inodes. If it fills up, the
    member halts. A member needs room for 128 MiB of Raft log plus a second copy of its largest
    file. Do not delete Raft log files to make room.
    """
    FILES_DELETED = (
        "files-deleted",
        _WARNING,
        "Save a backup now, and exclude the data directory from all clean-up jobs. Then restart "
        "this member, and follow its advice if it does not start.",
    )
    """Another program, typically a job that removes old files, has deleted files in the data
    directory of this running member.

    The member still has its state, so a backup is complete. At its next startup, the other members
    repair it. If all members have lost files, [restore the backup](BACKUP.md#restore-a-backup).
    """

    # -- Secrets and certificates
    SECRET_CHANGING = (
        "secret-changing",
        _WARNING,
        "Make the new secret each member's primary secret, and keep accepting the old one. Once "
        "all clients use the new secret too, restart each member with only the new secret.",
    )
    """A [secret rotation](SECRETS.md#rotate-the-secret) is unfinished, so the old secret has not
    been revoked yet. The message says how many connections use the second secret. While a group
    gets its [first secret](SECRETS.md#add-a-first-secret), anyone can still use the member's ports.
    """
    CERTIFICATE_EXPIRING = (
        "certificate-expiring",
        _WARNING,
        "Renew the certificate, or remove it if it is an unused CA. No restart is needed.",
    )
    """A certificate is in the last tenth of its validity period and has less than 30 days left. See
    [Renew certificates](SECRETS.md#renew-certificates).
    """
    CERTIFICATE_EXPIRED = (
        "certificate-expired",
        _ERROR,
        "Renew the certificate. No restart is needed.",
    )
    """A certificate has expired. Existing connections keep working, but new ones fail. That
    includes `raftyard status`, so look for this problem in the member's log or on its metrics port.
    """
    CERTIFICATE_UNUSABLE = (
        "certificate-unusable",
        _WARNING,
        "Correct the file. No restart is needed.",
    )
    """A certificate or key file has changed, but its new contents cannot be used, or are not valid
    yet. The member keeps the certificates that it had loaded. If those fail every TLS handshake,
    the problem is an error.
    """

    # -- Paused members
    # When a command fails in a way that might not happen on the other members, the member pauses
    # and stops answering calls until the group has agreed on the outcome.
    # [Failures and repairs](FAILURES.md) explains this *failure vote*, and how to skip a
    # command. Skipping can lose a command that was already acknowledged to its caller, so try the
    # other remedies first.
    VOTE_PENDING = (
        "vote-pending",
        _ERROR,
        "Start the members that have not voted. If they are permanently lost, run `raftyard skip`.",
    )
    """A command failed on this member with an error, such as `MemoryError`, that could be caused by
    this host. The member is asking the others whether it failed for them too, which usually needs
    no help.

    If the vote is waiting for a member that was never started, you can remove that member instead.
    """
    VOTE_UNDECIDABLE = (
        "vote-undecidable",
        _ERROR,
        "Fix the cause of the error and restart the member, or run `raftyard skip`.",
    )
    """A command failed on this member. Another member may have applied and acknowledged it, but can
    no longer confirm that, because it was restarted or removed. If it was removed, you can only
    skip the command.

    Before you skip, start any member that the message lists as not answering, because its vote
    could still save the command.
    """
    STATE_NEEDED = (
        "state-needed",
        _ERROR,
        "Start a voter that has applied the command, or fix the cause and restart this member.",
    )
    """A command failed on this member but succeeded on another, so this member is waiting for a
    copy of that member's state. A learner (a non-voting member) cannot send it, nor can the
    PySyncObj engine.

    If a command left different partial changes on the members, they need the state of the one that
    the group has chosen. If you have since removed that member or skipped an earlier command, skip
    this command too.
    """
    SKIPPED_COMMAND_APPLIED = (
        "skipped-command-applied",
        _ERROR,
        "Start the member that skipped the command.",
    )
    """You skipped a command on another member, but this member had already applied it. This member
    is waiting for a copy of the state without the command.

    If the other member is permanently lost, run `raftyard skip` with the index that the message
    suggests. The group then continues from this member's state, which includes the command. If
    several members are paused at different indexes, skip on only one of them until it continues.
    """
    SKIP_PENDING = (
        "skip-pending",
        _ERROR,
        "Start a majority, and skip the command on each member that it stopped. If it waits "
        "for permanently lost voters, force_new_cluster helps, but can lose acknowledged commands.",
    )
    """You asked this member to skip a command, but the group has not agreed to that yet. A learner
    (a non-voting member) cannot skip a command on behalf of the group, so it waits for a copy of
    the leader's state instead.

    A paused leader sends no snapshot, so a member that needs one does not count towards the
    majority. If the other voters are lost, skip on the survivor with the newest log, and
    [recover from quorum loss](MEMBERS.md#recover-from-quorum-loss) there.
    """
    PAUSED_ON_REQUEST = "paused-on-request", _ERROR, "To resume, restart it without pause_at."
    """The member was started with `pause_at` (`--pause-at`), and has paused just before the command
    at that index.
    """

    # -- Diverged state
    # Rebuilding a member replaces its state with the leader's. Do not rebuild one yourself until
    # you know which state is correct.
    STATE_DIFFERS = (
        "state-differs",
        _ERROR,
        "Compare the members with `raftyard diff`. Back up every member: the majority may be "
        f"wrong or reverted. {_HOW_TO_SWITCH} Then rebuild the members whose state is wrong.",
    )
    """The members have diverged: the named attribute does not have the same value on all of them.
    Usually a command is not deterministic, or a query has modified the state. Other causes are code
    that changed without a new label, hosts that were
    [reverted](MEMBERS.md#older-copies-of-directories), and a corrupted SQLite database.

    That remedy is for a difference that is
    [only reported](FAILURES.md#differences-that-are-only-reported). Usually the members
    [stop answering](FAILURES.md#members-whose-states-differ), and the message then has its own
    remedy:

    - `c answers no calls`: a majority has another state. The member is rebuilt without your help,
      once it has saved a [copy](#state-copy-kept) of its state.
    - `and has differed before`: remove the cause from the member's host, and
      [rebuild](MEMBERS.md#rebuild-a-member) it.
    - `until it has compared its state`: the member does not know yet whether it has the state that
      won. It needs a trusted voter with the same program. If all of those are lost, choose a member
      again.
    - `No majority agrees`: start any voter that is down, because its state may make a majority.
      Otherwise follow these steps.

    1. Run `raftyard diff` with the endpoints of all members. It shows the first values that differ,
       such as `orders[217].total`. Run a test with `checking=True` to find the responsible call,
       and fix it. See the [rules for commands](WRITING.md#rules-for-commands).
    2. Deploy the fix with [`raftyard switch`](DEPLOYMENTS.md#manual-switch), because the group does
       not switch to new code automatically while the states differ. The group stays stopped, so the
       faulty code never runs again. If your deployment waits for each member to become ready, do
       the next step as soon as the switch has begun.
    3. Run `raftyard member choose NAME` for the member with the best state, or call
       `replica.choose_state()` on it. The other members keep copies of their states, and take that
       one.
    """
    STATE_COPY_KEPT = (
        "state-copy-kept",
        _WARNING,
        "It may have acknowledged commands that the group is missing. Inspect it with `raftyard "
        "backup show`, and then move or delete the file.",
    )
    """The member stopped answering because the [states differed](#state-differs), and saved its own
    state as an ordinary backup. The warning ends when the file is no longer in the data directory.

    The member may have been right. If a majority of the hosts was
    [reverted to older copies](MEMBERS.md#older-copies-of-directories), the file has the only copy
    of the commands that they lost. In that case, either repeat those commands, or move the file out
    of the data directory and [restore](BACKUP.md) the group from it. A restore loses the commands
    that only the other members have.
    """
    STATE_CHANGED_OUTSIDE = (
        "state-changed-outside",
        _ERROR,
        f"Move the change into a @command method. {_HOW_TO_SWITCH} Then rebuild the member. "
        "checking=True detects such queries.",
    )
    """An attribute was modified on this member outside a command, either by a query or by code that
    uses the state machine object directly instead of its proxy. The change is not replicated, so
    the other members do not have it, and a crash loses it.
    """
    REPLAY_DIFFERS = (
        "replay-differs",
        _ERROR,
        "If the code has changed, restart this member with the previous program, and then "
        "rebuild it. Otherwise use checking=True to find the nondeterministic code.",
    )
    """The member replayed its log after a crash, and ended up with a different state than before.
    Code has changed without a new label, `__init__` or a command is not deterministic, or the state
    was modified outside a command. A group's only member
    [usually halts](FAILURES.md#a-group-of-one).

    A [rebuild](MEMBERS.md#rebuild-a-member) copies the leader's state, so the leader must not have
    this problem itself.
    """
    RULE_BROKEN = (
        "rule-broken",
        _ERROR,
        f"Correct the method named in the message. {HOW_TO_DEPLOY}",
    )
    """A command or query broke one of the
    [rules for replicated code](WRITING.md#rules-for-commands). If the message names a file and a
    line, it is a warning of the [check at startup](TESTING.md#the-check-at-startup). Otherwise it
    comes from [checking mode](TESTING.md#checking-mode).
    """

    # -- Deployments and code mismatches
    # A *program* is the state machine code that a member runs, and its *label* is its build ID.
    # [Deployments](DEPLOYMENTS.md) explains how a group switches from one program to the next.
    CODE_DIFFERS = (
        "code-differs",
        _WARNING,
        "If the command now behaves differently, calling it makes the members diverge. In that "
        "case, give the program a new label, and deploy it.",
    )
    """Two members have the same label or none, but different code for a command. This is expected
    during a [restart under the same label](DEPLOYMENTS.md#restart-under-the-same-label), and clears
    once they all run the new release.
    """
    REPLAYED_WITH_NEW_CODE = (
        "replayed-with-new-code",
        _ERROR,
        "If the new code has the same effect as the old, restart the member. Otherwise restart "
        "it with the previous program, and then rebuild it.",
    )
    """You changed a command without a new label, and the member had not saved its state. It
    therefore replayed old calls with the new code, which may have produced different results.

    A [fix for a halted member](PRODUCTION.md#fix-a-release-that-cannot-be-rolled-back) has to
    replay those calls, and only logs a warning.
    """
    ENVIRONMENT_DIFFERS = (
        "environment-differs",
        _ERROR,
        "Give all members the same libraries and settings.",
    )
    """The members have different [SQLite versions](SQLITE.md#sqlite-versions-and-upgrades),
    database settings or SQL functions, so the same command could give different results. The
    message shows both values.
    """
    SWITCH_OPEN = "switch-open", _WARNING, "Wait for the switch to finish."
    """A [switch](DEPLOYMENTS.md#what-happens-during-a-switch) to a new release is in progress, and
    commands wait until it finishes. If they cannot resume without you, the problem is an error, and
    `raftyard status` says which members to start.
    """
    LABEL_DIFFERS = (
        "label-differs",
        _ERROR,
        "Restart the member with the program that the group runs.",
    )
    """The member's program has a different label than the group's, so the member applies no
    commands. It still forwards remote clients' calls to the leader.

    To move the whole group to this program instead, [deploy it](DEPLOYMENTS.md). After a crash, the
    member may [need its old release](CHANGING.md#after-an-unclean-shutdown).
    """
    LABEL_INCOMPLETE = (
        "label-incomplete",
        _WARNING,
        "Add the named modules to source_label. If you ship them without source files, compute "
        "the label at build time.",
    )
    """Your commands use a module that
    [the label does not cover](TESTING.md#code-outside-the-label), because it has no source or is
    missing from `source_label`. A release that changes only that module would keep the label, so
    the members could diverge.
    """
    ROLLOUT_OPEN = "rollout-open", _WARNING, "Restart the next member when this member is ready."
    """A [rollout](DEPLOYMENTS.md#rollouts) is in progress. This member is checking its new release,
    or waiting until a majority of the voters have it too. Meanwhile it votes, but applies no
    commands.
    """
    ROLLOUT_FAILED = (
        "rollout-failed",
        _ERROR,
        "Restart the member with a corrected program, or with the program that the group runs.",
    )
    """You restarted this member with a new release, but the group will not switch to that release.
    The message says why. No data has changed.

    If the message says that the switch was aborted, you can retry it by shutting the member down
    cleanly and starting it again.
    """
    ROLLOUT_PAUSED = (
        "rollout-paused",
        _WARNING,
        "Restart the other members with the new program, or roll these members back to the "
        "previous one.",
    )
    """A rollout has stopped partway. The named members have had a new release for five minutes, but
    the group has not switched to it, so they are not applying commands. If the remaining voters
    fail now, commands wait until a member runs the previous release again.
    """
    RELEASE_WAITS = (
        "release-waits",
        _WARNING,
        "Start each of these members with this Raftyard release, or remove it.",
    )
    """A rolling upgrade of Raftyard itself is unfinished. The named members still run an older
    Raftyard release, or have not connected since this member started. The group
    [keeps the older release's behaviour](../project/UPGRADING.md#activation-finalizing-the-upgrade)
    until all members are upgraded and a command has run.
    """
    VERSION_WAITS = "version-waits", _WARNING, "Start each of these members, or remove it."
    """The group is waiting to activate a new [schema version](CHANGING.md#migrations) of a state
    machine. The named members have never been started, so the group cannot tell whether their code
    supports that version.
    """

    # -- Stored data
    PROGRAM_CHANGED = (
        "program-changed",
        _WARNING,
        HOW_TO_DEPLOY,
    )
    """The [compatibility check](CHANGING.md#check-a-program) found a code change that affects
    stored data. For example, you renamed a field, and the new field "would not get the stored
    values". `raftyard status` shows the declaration that you need to add.

    - If the message says `the program of member`, that member's code would be unable to run a
      pending timer. Before the timer is due, give all members a release that accepts both the old
      and the new form of the timer's call.
    - If it says `in a snapshot of another member`, this member received a snapshot from a member
      whose classes interpret the stored values differently. Declare the rename, and
      [rebuild](MEMBERS.md#rebuild-a-member) this member.
    """
    ATTRIBUTES_RENAMED = (
        "attributes-renamed",
        _WARNING,
        f"If an attribute was renamed, declare it in __renamed_fields__. {_HOW_TO_SWITCH} Then "
        "rebuild this member.",
    )
    """It looks as if you renamed an attribute without declaring the rename: the snapshot contains
    an attribute that the state machine does not use, and is missing one that it does use. The new
    attribute started from its initial value, and commands may have changed it since.

    A [rebuild](MEMBERS.md#rebuild-a-member) copies the leader's state, so the leader must not have
    this problem itself.
    """
    SLOTS_MISSING = (
        "slots-missing",
        _ERROR,
        "Restore the attributes' data. If the attributes are new, nothing is lost: run any "
        "command, and then restart the member.",
    )
    """The member loaded a snapshot from before Raftyard 0.4 that is missing attributes which the
    class declares as slots. These attributes now have their initial values. Releases before 0.2.0
    did not store slots; see [Upgrading from 0.1.0](../project/OLDER_RELEASES.md#from-010).
    """
    TYPE_NOT_RESTORED = (
        "type-not-restored",
        _ERROR,
        f"Convert the value in load_state. {HOW_TO_DEPLOY}",
    )
    """Your `__init__` creates an attribute as a subclass of `dict` or `list`, such as a
    `defaultdict`, but your `load_state` restored it as a plain `dict` or `list`.
    """
    STATE_UNSTORABLE = (
        "state-unstorable",
        _ERROR,
        "Remove the value with a command, or register its type.",
    )
    """The state contains a value that cannot be serialized, such as a lock or an open file. No data
    is lost, but the member cannot write snapshots, so its log keeps growing.

    A switch needs a saved state, so if you [register the type](MACHINES.md#register-other-types) or
    change other code, [deploy the fix under the group's current
    label](PRODUCTION.md#fix-a-release-that-cannot-be-rolled-back).
    """
    ATTRIBUTE_NOT_STORED = (
        "attribute-not-stored",
        _ERROR,
        f"Keep the value in the machine's state. {HOW_TO_DEPLOY}",
    )
    """A command modified an object that is not included in snapshots.

    - If it is a class attribute, create it in `__init__`, and [deploy the fix under the group's
      current label](PRODUCTION.md#fix-a-release-that-cannot-be-rolled-back). That recovers the
      changes from the log, which is kept only [up to a limit](TESTING.md#the-kept-log), so act
      soon.
    - If it is a Python attribute of a `SqliteMachine`, a restart loses the change. Store the value
      in a table.
    """

    # -- Migrations
    MIGRATION_FAILED = "migration-failed", _ERROR, f"Correct the migration. {HOW_TO_DEPLOY}"
    """A migration or an SQL script failed. Depending on the stage that the message names, you have
    an alternative to correcting it:

    - After a failed trial, no data has changed, and you can [roll back](DEPLOYMENTS.md#rollback).
    - After a failure on the real data, you can
      [restore the backup that the switch kept](DEPLOYMENTS.md#rollback-after-a-failed-migration).
    - Without a switch, the previous version stays active, and you can
      [correct the data](DEPLOYMENTS.md#a-migration-without-a-switch).
    """
    MIGRATION_EDITED = (
        "migration-edited",
        _ERROR,
        f"Undo the edit, and append a new migration. {HOW_TO_DEPLOY}",
    )
    """A SQL migration script was edited after it had been applied. Each script runs only once, so
    the edit has no effect. If only comments or white space changed, the problem is a warning.
    """
    MIGRATION_UNKNOWN = (
        "migration-unknown",
        _ERROR,
        "Deploy a release that has all the applied SQL scripts.",
    )
    """More SQL migration scripts have been applied to the database than this member's code
    contains, for example after a [rollback](DEPLOYMENTS.md#rollback). The problem is only a warning
    if the missing scripts just add tables, columns, views or non-unique indexes.
    """

    # -- Clocks and timers
    # A wrong clock affects the time that `context.now()` returns, but never the order of commands.
    CLOCK_DIFFERS = (
        "clock-differs",
        _WARNING,
        "Check the time synchronization on the member's host.",
    )
    """This member's wall clock differs by more than 3 seconds from the group's time, which is the
    time that commands get from `context.now()`.
    """
    GROUP_TIME_AHEAD = "group-time-ahead", _WARNING, "If those clocks are wrong, set them."
    """The group's time, which commands get from `context.now()`, is ahead of the wall clocks of a
    majority of the members. Either wrong clocks pushed it forward earlier, or the clocks have been
    set back. The group's time never moves backwards automatically.

    If the clocks are right, [correct the group's time](TIME.md#correct-a-wrong-time).
    """
    TIMER_FAILING = (
        "timer-failing",
        _WARNING,
        f"Find the error in a member's log, and correct the command or its data. {HOW_TO_DEPLOY} "
        "A switch retries the kept timers. For those that remain, run `raftyard timers --retry` "
        "or `raftyard timers --discard`. If a timer has ended, set it again from a command.",
    )
    """A timer's command raised an exception other than `Refused`. `raftyard timers` shows the timer
    and its arguments.

    A one-time timer is [kept for a retry](TIME.md#failed-timers), and a periodic timer keeps
    running, unless a [failure vote](FAILURES.md) has ended them. In that case, the warning clears
    after a day.
    """
    TIMERS_DIFFER = (
        "timers-differ",
        _WARNING,
        "Once all members run the same release, cancel the timers or set them again from a "
        "command, or rebuild the member whose timers are wrong.",
    )
    """The members have different pending timers. The command that set the timers is not
    deterministic, or its code differs between the members. If the members also report
    [`state-differs`](#state-differs), follow that advice first.
    """
    TIME_ZONE_UNKNOWN = (
        "time-zone-unknown",
        _WARNING,
        "Install or update the tzdata package, and restart this member.",
    )
    """A [daily or weekly timer](TIME.md#daily-and-weekly-timers) uses a time zone that is not
    installed on the leader's host. The timer does not run until the leader knows that zone.
    """

    # -- Consumers, queries and backups
    CONSUMER_STUCK = (
        "consumer-stuck",
        _WARNING,
        "Start the consumer, or read its log. Use `raftyard consumer` to skip an event or remove "
        "the consumer.",
    )
    """Events have been waiting for a named consumer for 30 seconds. Either it is not running, or it
    keeps failing on the same event.

    `raftyard consumer move NAME --after POSITION` skips an event, which the consumer then never
    receives. The position is in the column `next` of `raftyard consumers`.
    """
    CONSUMER_BEHIND = (
        "consumer-behind",
        _WARNING,
        "Run the consumer, or remove it with unsubscribe().",
    )
    """A named consumer's backlog of unhandled events has reached half of its limit. Beyond the
    limit, it will miss events.
    """
    CONSUMER_MISSED_EVENTS = (
        "consumer-missed-events",
        _WARNING,
        "Read the current state to make up for the missed events, and then subscribe with "
        "skip_missed=True.",
    )
    """A named consumer fell so far behind that the group discarded events before the consumer had
    handled them.
    """
    QUERY_STUCK = (
        "query-stuck",
        _ERROR,
        f"Wait, or restart the member. Then make the query faster. {HOW_TO_DEPLOY}",
    )
    """A [slow query](CALLS.md#slow-calls) is blocking other calls on this member. Meanwhile,
    clients send their calls to the other members.
    """
    OVERLOADED = "overloaded", _WARNING, "Send fewer calls, or make them faster."
    """The member has [rejected calls](CALLS.md#overload) in the last ten seconds, because they
    arrive faster than it can run them. The metric `raftyard_command_seconds_total` shows which
    commands take the time.
    """
    BACKUP_FAILED = "backup-failed", _WARNING, "Check the backup directory and its disk."
    """A [scheduled backup](BACKUP.md#scheduled-backups) failed, or its
    [upload](BACKUP.md#backups-in-object-storage) failed or is overdue. The message gives the
    reason, such as a full disk. The member keeps its existing backups, and retries.
    """
    BACKUP_OVERDUE = (
        "backup-overdue",
        _WARNING,
        "Check the member that saves backups, and read its log. Until it works again, run "
        "`raftyard backup save` yourself.",
    )
    """A scheduled backup is late by half of the backup interval or more. To save a backup, the
    member needs a quorum and must be able to write to the backup directory.
    """

    # -- Other problems
    OTHER = (
        "other",
        _ERROR,
        "Follow the message, which comes from a state machine or another Raftyard release.",
    )
    """The problem has no code of its own. Either the `problems` method of your on-disk state
    machine returned the message, or a member with a newer Raftyard release reported a code that
    this release does not know. The problem can also be a warning.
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
_DATA_FREE_CODES: Final = frozenset(
    {
        Code.NO_LEADER,
        Code.MEMBER_UNREACHABLE,
        Code.MEMBER_SLOW,
        Code.MEMBER_REFUSED,
        Code.MEMBER_REPLACED,
        Code.OTHER_GROUP,
        Code.REDUNDANCY_LOST,
        Code.NOT_JOINED,
        Code.ADDRESS_UNUSED,
        Code.TASK_FAILING,
        Code.CLIENT_PORT_CLOSED,
        Code.DISK_LOW,
        Code.FILES_DELETED,
        Code.SECRET_CHANGING,
        Code.CERTIFICATE_EXPIRING,
        Code.CERTIFICATE_EXPIRED,
        Code.CERTIFICATE_UNUSABLE,
        Code.ENVIRONMENT_DIFFERS,
        Code.ROLLOUT_PAUSED,
        Code.RELEASE_WAITS,
        Code.CLOCK_DIFFERS,
        Code.GROUP_TIME_AHEAD,
        Code.TIME_ZONE_UNKNOWN,
        Code.OVERLOADED,
        Code.BACKUP_FAILED,
        Code.BACKUP_OVERDUE,
    }
)
"""No message of these codes may include ``str(error)`` of an error that has passed the program's
code, or the text of a problem that can. No remedy of any code may do so either."""
