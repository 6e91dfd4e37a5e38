"""Activates Raftyard releases and machine versions, at the same log index on all members."""
