"""Runs generated command lines with etcd's tools and with kvctl, and compares the outcomes.

``python -m tests.differential.commands`` runs all lines; it needs root for a network namespace.
The commands and flags come from the help of etcdctl 3.7, etcdutl 3.7 and the v2 mode of etcdctl
3.4. Each difference must be in ``documented.py``, whose entries refer to COMPATIBILITY.md.
"""
