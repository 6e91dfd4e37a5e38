"""Former location of ``consensus.backup.show``."""

from consensus.backup.show import write_backup_json

__all__ = ["write_backup_json"]
