"""Histories in which rolling restarts deploy the programs of ``switches``, with ``auto_switch``.

| module | role |
|---|---|
| ``run`` | the group, and what must hold at each readiness and at each change of the label |
| ``installer`` | the operator, who restarts members, waits for readiness, and follows the status |
| ``phases`` | stops the network at a step of a switch, so that a fault meets that step |
| ``operations`` | restarts, rolling restarts, and the promises that need no operator |
| ``histories`` | fixed histories, for the planted defects |
| ``search`` | generates the histories |
"""
