"""A Django project with the admin site, on three members. docs/ORM.md has the commands."""
