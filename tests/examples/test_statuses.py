"""A web example answers 429 or 503 only if the call has changed nothing."""

import json
import subprocess
import sys

import pytest

from tests.examples.running import ROOT, TIMEOUT_S

pytestmark = pytest.mark.slow

ANSWERS = {
    "Refused": [409, None],
    "QueueFull": [429, "1"],
    "ProposalDropped": [503, None],
    "NotLeader": [503, None],
    "ReadFailed": [503, None],
    "OutcomeUnknown": [504, None],
    "InvalidValue": [500, None],
    "CommandFailed": [500, None],
}
OF_A_MEMBER = {"Halted": [503, None], "Stopped": [503, None]}
"""A client reports these errors of a member as ``ProposalDropped`` or ``ReadFailed``."""

UNAVAILABLE_DATABASE = """
import django.db
from unittest import mock
from examples.django_product import schema

django.setup()
view = mock.Mock()
schema.check_version = mock.Mock(side_effect=django.db.OperationalError("no quorum"))
assert schema.middleware(view)(None).status_code == 503
view.assert_not_called()
"""


@pytest.mark.parametrize(
    ("file", "route", "expected"),
    [
        ("web/fastapi_app.py", "/visits/home", ANSWERS | OF_A_MEMBER),
        ("web/flask_app.py", "/visits/home", ANSWERS | OF_A_MEMBER),
        ("web/django_app.py", "/visits/home", ANSWERS),
        ("product/shop_server.py", "/orders/ada", ANSWERS | OF_A_MEMBER),
        ("shop/web.py", "/orders/ada", ANSWERS),
        ("tickets/web.py", "/reserve", ANSWERS | {"OutcomeUnknown": [500, None]}),
    ],
    ids=["fastapi", "flask", "django", "product", "shop", "tickets"],
)
def test_the_status_says_whether_a_retry_is_safe(file, route, expected):
    command = [sys.executable, "-m", "tests.examples.statuses", f"examples/{file}", route]
    answers = json.loads(subprocess.check_output(command, cwd=ROOT, timeout=TIMEOUT_S))
    assert {name: answers[name] for name in expected} == expected


def test_the_django_product_answers_503_if_it_cannot_read_the_database(monkeypatch):
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "examples.django_product.settings")
    monkeypatch.setenv("DJANGO_SECRET_KEY", "unused")
    monkeypatch.setenv("RAFTYARD_ENDPOINTS", "127.0.0.1:1")
    command = [sys.executable, "-c", UNAVAILABLE_DATABASE]
    subprocess.run(command, cwd=ROOT, timeout=TIMEOUT_S, check=True)
