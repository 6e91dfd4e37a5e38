"""etcd's v2 API over HTTP, on the data and with the permissions of the v3 API."""
