"""The application for gunicorn's workers."""

from django.db.backends.signals import connection_created

from examples.django_product.schema import guard_writes
from examples.django_site.wsgi import application as application

connection_created.connect(guard_writes)
