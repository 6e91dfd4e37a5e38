"""The ``raftyard`` command. A frozen program runs it by calling ``main()``."""

from consensus.runtime.extras import MissingExtra, needs_extra

try:
    with needs_extra("cli"):
        from consensus.cli.app import main
except MissingExtra as error:
    raise SystemExit(f"raftyard: {error}") from None

__all__ = ["main"]
