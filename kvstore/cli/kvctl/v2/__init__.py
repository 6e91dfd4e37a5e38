"""etcdctl's commands of API version 2, on v3 data (see ``kvstore.v2``).

Watches print ``[set]`` for every write and ``[delete]`` for deletions and expiries.
"""
