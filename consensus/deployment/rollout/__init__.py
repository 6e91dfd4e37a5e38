"""Lets a rolling restart deploy a program with ``auto_switch``.

``docs/project/DEPLOYMENT_PROTOCOL.md`` explains the protocol.

| module | role |
|---|---|
| ``rules`` | all decisions, without I/O |
| ``service`` | the preparation of one member |
| ``reports`` | exchanges the members' progress |
| ``proposer`` | proposes Begin and Abort while the member leads |
| ``messages`` | the wording of problems in the status |

``switch`` does everything between Begin and Finish. The *early trial*, a dry run of the migrations
before Begin, needs a second node, so it is in ``hosting.deployment.trial``.
"""
