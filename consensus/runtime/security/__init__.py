"""TLS, certificates, the group's secret, and the rights that a connection has."""
