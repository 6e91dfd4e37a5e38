"""The client port and the metrics port of a member, with their routes and permissions."""
