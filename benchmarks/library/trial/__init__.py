"""The cost of the trial of a migration."""
