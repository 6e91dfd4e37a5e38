"""TLS of a member: its settings, restrictions on certificates, and self-signed certificates."""
