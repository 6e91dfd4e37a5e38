"""Common coordination tasks on kvstore, or any etcd v3 server, using the Python client."""
