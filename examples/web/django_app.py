"""Django: any number of worker processes are clients of members that run ``raftyard serve``.

Start the members, then the application::

    raftyard serve examples.web.visits:Visits &
    ENDPOINTS=localhost:2379 gunicorn examples.web.django_app:app --workers 4 --preload
"""

import os
from datetime import date

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, JsonResponse
from django.urls import path

from consensus import ConsensusError, Refused, SyncClient, proxy
from examples.web.errors import status_and_headers
from examples.web.visits import Visits

visits = proxy(SyncClient(os.environ["ENDPOINTS"].split(",")), Visits)


def page_visits(request: HttpRequest, page: str) -> JsonResponse:
    try:
        if request.method == "POST":
            return JsonResponse({"today": visits.record(page, date.today())})
        return JsonResponse({"total": visits.total(page)})
    except (Refused, ConsensusError) as error:
        status, headers = status_and_headers(error)
        return JsonResponse({"error": str(error)}, status=status, headers=headers)


urlpatterns = [path("visits/<page>", page_visits)]

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["localhost", "127.0.0.1"])
app = get_wsgi_application()
