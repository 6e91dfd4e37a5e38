"""What the garbage collector costs ``raftyard serve``, with its threshold and with Python's."""
