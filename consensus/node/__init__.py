"""The node, which connects one ``StateMachine`` to one ``Engine``.

Start with ``base``, which traces a write and a read through the other modules. ``layer`` defines
what a node needs from the packages above it.
"""
