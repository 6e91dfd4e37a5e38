"""Real chains of certificates, with etcd as the oracle."""
