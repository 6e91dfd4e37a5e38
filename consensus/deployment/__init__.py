"""Replaces the program of a group: the compatibility check, the deployment, and its record.

A *program* is the state machine code that a member runs, and its *label* is its build ID.
``docs/project/DEPLOYMENT_PROTOCOL.md`` explains the design.

| module | role |
|---|---|
| ``verdict`` | runs all checks of a release, for every entry point |
| ``compatibility`` | checks that a program can use everything that is stored for it |
| ``stored_values``, ``stored_keys``, ``pending_calls`` | check values, timer keys and calls |
| ``counting``, ``passed_calls`` | count each value once, and skip calls that need no check |
| ``stored_scripts`` | finds SQL scripts that were edited or are missing |
| ``unique_constraints`` | finds stored rows that violate a new constraint |
| ``broken_rules`` | decides whether a broken rule for commands rejects a program |
| ``label_coverage`` | finds code that ``source_label`` does not hash |
| ``received`` | checks a state that a running member has received |
| ``obstacles`` | finds changes that make a restart under the same label unsafe |
| ``clients`` | finds changes that break the clients of the old program |
| ``switch`` | replaces the program of all members at one log index |
| ``rollout`` | begins a switch after a rolling restart, for a program with ``auto_switch`` |
| ``readiness`` | decides when a member is ready during a switch or a rollout |
| ``versions`` | activates a machine's version, or a Raftyard release |
| ``recorder`` | records which program applied which part of the log |

Three packages in other layers take part. ``services.descriptions`` describes the programs that are
compared here. ``hosting.deployment`` runs a check or a trial, which needs a second node.
``cli.deploy`` has the operator's commands.
"""
