"""Backups in object storage: transfers, and the explanations of their errors."""
