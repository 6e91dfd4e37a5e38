"""The change of a group's program: its check, its deployment, and the record of it.

| module | role |
|---|---|
| ``verdict`` | runs all checks of a release, for every entry point |
| ``compatibility`` | checks that a program can use everything that is stored for it |
| ``stored_values``, ``stored_keys``, ``pending_calls``, ``counting`` | the parts of that check |
| ``stored_scripts`` | the SQL scripts that are edited or missing |
| ``label_coverage`` | the code that ``source_label`` does not hash |
| ``received`` | gets the verdict for a state that a running member has received |
| ``obstacles`` | the changes that a restart under the same label cannot make |
| ``clients`` | the changes that break the clients of the old program |
| ``switch`` | replaces the program of all members at one log index |
| ``rollout`` | begins a switch after a rolling restart, for a program with ``auto_switch`` |
| ``readiness`` | decides when a member is ready during a switch or a rollout |
| ``versions`` | activates a machine's version, or a release of Raftyard |
| ``recorder`` | records each change, so that no replay crosses it |

Three packages of other layers take part. ``group.descriptions`` describes the programs that are
compared here. ``hosting.program`` runs a check or a trial, which needs a second node.
``cli.deploy`` has the operator's commands.
"""
