"""What the product adds to the site's settings."""

from examples.django_site.settings import *  # noqa: F403
from examples.django_site.settings import MIDDLEWARE

SCHEMA_VERSION = 1  # increase it in each release that has new migrations, including Django's own
MIGRATION_LEASE_S = 60  # the longest backup, statement or pause during the migrations
MIDDLEWARE = ["examples.django_product.schema.middleware", *MIDDLEWARE]
