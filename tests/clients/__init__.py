"""Test programs for etcd's client libraries in other languages."""
