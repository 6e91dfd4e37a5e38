"""``python -m chaos.toxid``: ``chaos toxid`` without the imports of other commands."""

from consensus.runtime.imports import hidden_module, permanent_objects

# structlog imports rich for tracebacks, of which the server logs none.
with permanent_objects(), hidden_module("rich"):
    from chaos.toxid.cli import toxid

toxid(prog_name="chaos toxid")
