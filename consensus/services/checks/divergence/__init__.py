"""Stops answers from a state that differs, and keeps that state from spreading.

The members hash their states at common log indexes, and exchange the hashes in their reports. A
difference means that a command was not deterministic, or that a host has lost or changed data. If
the members continued, callers would get contradicting answers, and the next snapshot or deployment
would decide by chance whose data survives. But stopping costs availability, so the first invariant
matters as much as the others.

1. **Equal states never stop a member.** Only a hash that was reported counts, so a member that is
   down, slow or cut off disagrees with nobody. Hashes are compared only where equal states must
   have equal hashes: ``parts`` selects them, and ``verdicts`` demands a second comparison. A
   learner's hash counts against nobody but that learner.

2. **A stopped member tells no caller anything that depends on its state.** That includes the
   results of commands that were already in the log, which become ``OutcomeUnknown``. The member
   keeps voting, storing and applying the log, so the group loses no fault tolerance, and
   ``raftyard diff`` can still compare the states at one index.

3. **Only a trusted state is sent.** A member that is stopped sends no snapshot, even to a member
   that cannot catch up otherwise. If it did, the copy would count as a second, independent opinion,
   and could turn a minority into a majority.

4. **No state is replaced before it is on disk as a backup.** The majority can be wrong, for example
   if two hosts were reverted to old copies of their disks. A member saves its copy as soon as it
   stops, rather than just before the rebuild, because a crash or a deployment can lose the state in
   between. The leader sends no snapshot to a member that has reported that it still needs a copy.
   A member that runs another program copies what it has stored. After a crash, that can lack the
   last commands, because it cannot replay them.

5. **Only evidence or an operator ends a stop.** A restart forgets all hashes, so the conclusion is
   stored in a file. It is not in the log or in the replicated state: it describes one member's
   state rather than the group's, a backup must not carry it into a new group, and a member must be
   able to learn and change it while it cannot apply the log, as in the middle of a deployment.

Each member judges only itself. If a majority of the voters agrees on another state, it is
*outvoted*. If voters disagree and no majority agrees, it opens a *split*, which spreads through the
reports and makes every member *unverified*. A member settles the split when it finds itself in a
majority, or when an operator chooses it. The other members then compare themselves with the trusted
voters, not with a majority, because an operator may have chosen the minority.

| the member is | and becomes | when |
|---|---|---|
| trusted | outvoted | two comparisons in a row go against it, one of them with a majority |
| trusted | unverified | two comparisons in a row find no majority, or it learns of a split |
| unverified | trusted | it agrees with a majority or, after the split, with a trusted voter |
| unverified | outvoted | after the split, it differs twice from the trusted voters |
| stopped in any way | trusted | it has loaded the leader's snapshot, or an operator chooses it |

A member that is outvoted again soon after a rebuild is *excluded* instead. Its host is probably the
cause, and each further rebuild would let it give wrong answers for a few more seconds.

A member without peers can only be compared with its own last run. It halts if a replay of its log
gives another state than the one that its callers have seen.

| module | role |
|---|---|
| ``parts`` | selects the hashes that may stop a member |
| ``verdicts`` | compares them, without I/O |
| ``record`` | the file, and the copies |
| ``guard`` | acts on the verdicts |
| ``messages`` | the wording of problems |
"""
