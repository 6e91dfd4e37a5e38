"""A Django project with the admin site, on three members. docs/library/ORM.md has the commands."""
