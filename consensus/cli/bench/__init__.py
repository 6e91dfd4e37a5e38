"""``raftyard bench``: measures the calls of one method from client processes."""
