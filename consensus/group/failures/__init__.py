"""The vote about a command that has failed, and the skipping of commands; see ``resolver``.

| module | role |
|---|---|
| ``votes`` | the entries in the log, and how they are counted |
| ``notes``, ``states``, ``progress`` | the files |
| ``decisions`` | what the member knows: its notes and the ballots |
| ``pauses``, ``messages`` | where the member is paused, and what it says about that |
| ``resolver`` | how the member passes a command |
| ``voter`` | what it tells the other members meanwhile |
| ``repeated_skips`` | the leader's check of a skip that would replace an earlier skip |
| ``service`` | connects these with the node |

kvstore loads this package, so it imports nothing of the framework for Python objects.
"""
