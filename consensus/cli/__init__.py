"""The ``raftyard`` command."""

try:
    from consensus.cli.app import main
except ModuleNotFoundError as error:
    raise SystemExit(
        f"raftyard: {error.name} is missing: install raftyard-consensus with its extra [cli]"
    ) from None

__all__ = ["main"]
