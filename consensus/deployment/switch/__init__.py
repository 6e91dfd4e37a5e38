"""Changes the program of a group at one log index.

``docs/project/DEPLOYMENT_PROTOCOL.md`` explains the protocol.

| module | role |
|---|---|
| ``rules`` | the states, the steps and all decisions, without I/O |
| ``entries`` | the formats in the log and in snapshots |
| ``gate`` | applies the rules to the entries, calls and snapshots of one member |
| ``reports`` | publishes the member's progress, and reads that of the others |
| ``advisor`` | chooses the problems and remedies for the status |
| ``learners`` | keeps a learner from being the only member with a command |
| ``lookahead`` | finds the first entry that the member must not pass |
| ``coordinator`` | saves the state, proposes the steps, and moves the leadership |
| ``adoption`` | gives a group without a label the default label of its program |
| ``requests`` | the requests for Begin and Abort |
| ``handover`` | moves the leader's state to members that cannot apply the log |
| ``drops``, ``promises`` | let a Begin drop the commands that no member has applied |
| ``trials`` | has the outcome of the member's last trial |
| ``kept_backup`` | keeps the state of Begin until the group takes commands again |
| ``layouts`` | hashes the names that a program stores |
| ``levels`` | reads how far the machines have been migrated |
| ``messages`` | the wording of problems and errors |

A trial needs a second node, so it is in ``hosting.deployment.trial``.
"""
