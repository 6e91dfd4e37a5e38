"""The etcd v3 services, served as gRPC and through the JSON gateway."""
