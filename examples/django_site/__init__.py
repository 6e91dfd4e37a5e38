"""A Django project with the admin site. docs/library/DBAPI.md has the commands."""
