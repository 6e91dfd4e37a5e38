"""The Django site packaged as a product, with a member on each host. See docs/library/DBAPI.md."""
