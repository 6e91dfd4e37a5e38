"""Lets a rolling restart deploy a program with ``auto_switch``.

The service does what an operator does with ``raftyard switch``, but after the restarts::

    restarts, checks and early trials, while v1 serves | Begin | handover | Migrate | Finish

| module | role |
|---|---|
| ``rules`` | the invariants and all decisions, without I/O |
| ``service`` | the preparation and the readiness of one member |
| ``reports`` | exchanges the members' progress |
| ``proposer`` | proposes Begin and Abort while the member leads |
| ``messages`` | the texts of problems |

``switch`` does everything between Begin and Finish. An early trial needs a second node, so it is in
``hosting.program.trial``.
"""
