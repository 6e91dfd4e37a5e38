"""Measurements for users of kvstore, most of them next to etcd."""
