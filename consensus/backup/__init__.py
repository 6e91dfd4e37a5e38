"""Backups: the file, and what reads it without a running member."""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from consensus.backup.entries import LogFilter, LoggedCommand
    from consensus.backup.file import BackupWriter

__all__ = ["BackupWriter", "LogFilter", "LoggedCommand"]

export_lazily(
    __name__,
    {
        "consensus.backup.entries": ("LogFilter", "LoggedCommand"),
        "consensus.backup.file": ("BackupWriter",),
    },
)
