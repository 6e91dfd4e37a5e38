"""A machine's state: its attributes, their snapshots, and what is recorded about them."""
