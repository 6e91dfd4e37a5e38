"""Measurements of the library and kvstore next to their peers. See README.md here.

A command may omit its group: ``python -m benchmarks.report`` runs ``benchmarks.kvstore.report``.
Imports use the full name, because a module would be loaded once for each name.
"""

__path__ += [f"{__path__[0]}/{group}" for group in ("kvstore", "project", "library")]
