"""Finds the initial members of a cluster in DNS or at a discovery service."""
