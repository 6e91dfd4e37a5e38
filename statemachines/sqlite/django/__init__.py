"""The Django backend ``statemachines.sqlite.django``. See docs/library/DBAPI.md."""

from statemachines.sqlite.django.machine import DjangoDatabase

__all__ = ["DjangoDatabase"]
