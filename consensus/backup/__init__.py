"""Backups: the file, and what reads it without a running member."""

from typing import TYPE_CHECKING

from consensus.runtime.exports import export_lazily

if TYPE_CHECKING:
    from consensus.backup.entries import LogFilter, LoggedCommand
    from consensus.backup.saving import save_backup

__all__ = ["LogFilter", "LoggedCommand", "save_backup"]

export_lazily(__name__)
