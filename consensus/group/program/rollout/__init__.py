"""Lets a rolling restart deploy a program with ``auto_switch``.

``docs/project/DEPLOYMENT_PROTOCOL.md`` explains the protocol.

| module | role |
|---|---|
| ``rules`` | all decisions, without I/O |
| ``service`` | the preparation of one member |
| ``reports`` | exchanges the members' progress |
| ``proposer`` | proposes Begin and Abort while the member leads |
| ``messages`` | the texts of problems |

``switch`` does everything between Begin and Finish. An early trial needs a second node, so it is in
``hosting.program.trial``.
"""
