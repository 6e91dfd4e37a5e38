"""The time for which commands wait while a release is deployed."""
