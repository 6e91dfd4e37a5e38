"""The failure vote, which keeps the members' states equal when a command fails or is skipped.

An error such as ``MemoryError`` may occur on only one host. A member that gets one therefore
pauses, and the members write their outcomes to the log. If any member has applied the command, the
others fetch its state. If it has failed everywhere, it is an ordinary failed command. An operator
can also *skip* a command that stops the members. Read ``votes`` first, and then ``resolver``.

| term | meaning |
|---|---|
| vote | a log entry with one member's outcome for one command; unrelated to elections |
| ballot, verdict | all votes on one command, and the decision that follows from them |
| effect | a hash of the state that a failed command has left, which may include partial changes |
| note | what a member stores on disk about a command, so that a restart does not change its vote |
| marked | an entry that is applied alone, because it is a vote or the member may have to pause |
| to pass | to continue after a command, whether it was applied, has failed or was skipped |
| blocked | paused before an entry that only another release of the user's program may apply |

| module | role |
|---|---|
| ``votes`` | the entries in the log, and how they are counted |
| ``notes``, ``states``, ``progress`` | the files that survive a restart |
| ``decisions`` | what the member knows: its notes and the ballots |
| ``pauses``, ``messages`` | where the member is paused, and what it says about that |
| ``resolver`` | whether the member runs a command, omits it or pauses |
| ``voter`` | what it tells the other members meanwhile |
| ``repeated_skips`` | the leader's check of a skip that would replace an earlier skip |
| ``service`` | connects these with the node |

kvstore loads this package, so it imports nothing of the framework for Python objects.
"""
