"""An engine and a store that are not part of Raftyard; see docs/library/EXTENDING.md."""
