"""Assembles one member: the user's machines and the services become one ``StateMachine``.

``attachment`` decides which services a kind of machine gets. ``member`` starts them, and
``machine`` applies the log to them and to the user's machines. ``node`` has the public ``Node``.
The services themselves are in ``consensus.services`` and ``consensus.deployment``.
"""
