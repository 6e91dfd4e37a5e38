"""A Kubernetes control plane on three kvstore members: ``python -m examples.kubernetes``."""
