"""Replication engines: implementations of ``consensus.engine.Engine``."""
