"""``raftyard check``, ``label`` and ``switch``: the operator's side of a deployment."""
