"""A call before it runs: its encoding, the method's signature, and the arguments."""
