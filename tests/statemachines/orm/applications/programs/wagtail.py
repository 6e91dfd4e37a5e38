"""A new site migrates, and publishes, serves and finds a page."""

import os
import subprocess
import sys
from pathlib import Path

import django
from django.core.management import call_command
from django.test import Client

from tests.statemachines.orm.applications.programs import stored

Path("project").mkdir()
subprocess.run(
    [sys.executable, "-m", "wagtail.bin.wagtail", "start", "blog", "project"], check=True
)
database = {
    "ENGINE": "statemachines.sqlite.django",
    "NAME": f"raftyard://{os.environ['RAFTYARD_ENDPOINTS']}",
    "OPTIONS": {"transactions": "sqlite3"},
}
Path("project/blog/settings/local.py").write_text(
    f"DATABASES = {{'default': {database}}}\nWAGTAIL_ENABLE_UPDATE_CHECK = False\n"
)
sys.path.insert(0, str(Path("project").resolve()))
os.environ["DJANGO_SETTINGS_MODULE"] = "blog.settings.dev"
django.setup()
call_command("migrate")

from home.models import HomePage  # noqa: E402 (models need the settings)

page = HomePage.objects.get().add_child(instance=HomePage(title="Teapots", slug="tea", live=False))
client = Client()
assert client.get("/tea/").status_code == 404
page.save_revision().publish()
assert "Teapots" in client.get("/tea/").text
assert 'href="/tea/"' in client.get("/search/?query=teapots").text
assert stored("SELECT live FROM wagtailcore_page WHERE slug = 'tea'") == [(1,)]
