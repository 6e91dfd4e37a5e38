"""Customers make mistakes while they install ``examples/product``, and then correct them.

``INSTALLATION_CELLS=all pytest tests/installation`` runs the whole matrix.
"""
