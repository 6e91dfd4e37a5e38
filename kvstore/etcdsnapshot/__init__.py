"""Converts between the store and the snapshots and data directories of etcd."""
