"""The same application for each framework, as factories for uvicorn."""

import contextlib
import os

from machines import Seats

import consensus
from consensus import AsgiMiddleware, Replica

replica = Replica(
    os.environ["ADDRESS"],
    directory="data",
    join=os.environ.get("JOIN", False),
    secret=os.environ["RAFTYARD_SECRET"],
)
seats = replica.replicate(Seats())
CLIENT_PORT = int(os.environ["CLIENT_PORT"])
urlpatterns = []


def take(seat):
    if hasattr(consensus, seat):
        raise getattr(consensus, seat)("private")
    if seat == "bug":
        with contextlib.suppress(consensus.Refused):
            seats.take("1")
        raise ZeroDivisionError
    seats.take(seat)
    return {"taken": seats.all()}


def plain_fastapi():
    from fastapi import FastAPI

    @contextlib.asynccontextmanager
    async def lifespan(_):
        print("at startup:", await seats.all.aio(), flush=True)
        if os.environ.get("FAILS"):
            raise ZeroDivisionError
        yield
        if replica.health().live:
            print("at shutdown:", await seats.all.aio(), flush=True)

    app = FastAPI(lifespan=lifespan)
    app.post("/seats/{seat}")(take)
    return app


def fastapi():
    app = plain_fastapi()
    app.add_middleware(AsgiMiddleware, replica=replica, client_port=CLIENT_PORT)
    return app


def wrapped_fastapi():
    return AsgiMiddleware(plain_fastapi(), replica, client_port=CLIENT_PORT)


def django():
    from django.conf import settings
    from django.core.asgi import get_asgi_application
    from django.http import JsonResponse
    from django.urls import path

    settings.configure(
        ROOT_URLCONF=__name__,
        ALLOWED_HOSTS=["127.0.0.1"],
        MIDDLEWARE=["django.middleware.clickjacking.XFrameOptionsMiddleware"],
        LOGGING={
            "version": 1,
            "disable_existing_loggers": False,
            "handlers": {"all": {"class": "logging.StreamHandler"}},
            "root": {"handlers": ["all"]},
        },
    )
    urlpatterns.append(path("seats/<seat>", lambda _, seat: JsonResponse(take(seat))))
    return AsgiMiddleware(get_asgi_application(), replica, client_port=CLIENT_PORT)
