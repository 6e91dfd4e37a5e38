"""The files and directories of etcd's v2 API on v3 keys, for the server and for kvctl.

A file is the v3 key of the same name. A directory is a prefix with keys, or a marker: ``mkdir /a``
puts an empty value at ``/a/``. The index is the revision, and a time to live is a lease.
The leader removes the keys of an expired directory (``kvstore.v2http.expiry``).
"""
