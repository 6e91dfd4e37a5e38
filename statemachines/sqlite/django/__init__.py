"""The Django backend ``statemachines.sqlite.django``. See docs/ORM.md."""

from statemachines.sqlite.django.machine import DjangoDatabase

__all__ = ["DjangoDatabase"]
