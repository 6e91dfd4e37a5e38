"""Install public applications, and run each on a new group of three members.

The exit code is 1 if an application fails. The installations are kept in .setup/applications.
"""

import argparse
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from consensus.launcher.cluster import Cluster, Program
from tests.requirements import ROOT

PACKAGE = __package__
INSTALLATIONS = ROOT / ".setup" / "applications"
TIMEOUT_S = 900
NO_TELEMETRY = {
    "DO_NOT_TRACK": "true",
    "MLFLOW_DISABLE_TELEMETRY": "true",
    "SCARF_ANALYTICS": "false",
}

DJANGO = "statemachines.sqlite.django:DjangoDatabase"
SQLALCHEMY = "statemachines.sqlite.sqlalchemy:SqlalchemyDatabase"
PLAIN = "statemachines:Database"


class Application(NamedTuple):
    machine: str
    requirements: list[str]


ORM = "SQLAlchemy==2.1.11"
ALEMBIC = "alembic==1.21.0"
APPLICATIONS = {
    "wagtail": Application(DJANGO, ["wagtail==8.1.1", "Django==6.1.4"]),
    "mlflow": Application(SQLALCHEMY, ["mlflow-skinny==3.19.0", ORM, ALEMBIC]),
    "airflow": Application(SQLALCHEMY, ["apache-airflow==3.3.2", ORM, ALEMBIC]),
    "celery": Application(SQLALCHEMY, ["celery==5.7.0", ORM]),
    "jupyterhub": Application(SQLALCHEMY, ["jupyterhub==6.1.1", ORM, ALEMBIC]),
    "dataset": Application(SQLALCHEMY, ["dataset==2.0.0", ORM, ALEMBIC]),
    "sqlite-utils": Application(PLAIN, ["sqlite-utils==4.4"]),
    "apscheduler": Application(SQLALCHEMY, ["APScheduler==3.11.4", ORM]),
    "optuna": Application(SQLALCHEMY, ["optuna==5.1.0", ORM, ALEMBIC]),
    "flask-sqlalchemy": Application(SQLALCHEMY, ["Flask-SQLAlchemy==3.1.1", ORM]),
    "sqlmodel": Application(SQLALCHEMY, ["sqlmodel==0.0.51"]),
    "peewee": Application(PLAIN, ["peewee==4.5.4"]),
    "huey": Application(PLAIN, ["huey==3.5.5"]),
    "tortoise": Application(PLAIN, ["tortoise-orm==1.1.9"]),
}


def installed(name):
    """Return a directory that has the packages of an application."""
    requirements = APPLICATIONS[name].requirements
    digest = hashlib.sha256(f"{sys.version}{requirements}".encode()).hexdigest()
    directory = INSTALLATIONS / f"{name}-{digest[:8]}"
    if not directory.exists():
        INSTALLATIONS.mkdir(parents=True, exist_ok=True)
        install = [sys.executable, "-m", "pip", "install", "--no-compile", "--no-warn-conflicts"]
        if shutil.which("uv"):
            install = ["uv", "pip", "install", "--python", sys.executable]
        with tempfile.TemporaryDirectory(dir=INSTALLATIONS) as temporary:
            target = Path(temporary, "packages")
            command = [*install, "--quiet", "--target", target, *requirements]
            subprocess.run(command, check=True, timeout=TIMEOUT_S)
            target.rename(directory)
    return directory


def run(name, log):
    """Return whether the program of an application succeeds."""
    environment = os.environ | NO_TELEMETRY
    environment["PYTHONPATH"] = f"{ROOT}{os.pathsep}{installed(name)}"
    with (
        tempfile.TemporaryDirectory() as directory,
        Cluster(Program.serve(APPLICATIONS[name].machine), Path(directory, "group")) as cluster,
        log.open("w") as output,
    ):
        environment |= {"RAFTYARD_ENDPOINTS": ",".join(cluster.endpoints), "HOME": directory}
        program = subprocess.Popen(
            [sys.executable, "-m", f"{PACKAGE}.programs.{name.replace('-', '_')}"],
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            process_group=0,
        )
        try:
            return program.wait(TIMEOUT_S) == 0
        except subprocess.TimeoutExpired:
            print(f"stopped after {TIMEOUT_S} s", file=output)
            return False
        finally:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)  # also the processes that it has started
            program.wait()


def main():
    parser = argparse.ArgumentParser(f"python -m {PACKAGE}", description=__doc__)
    parser.add_argument(
        "names", nargs="*", metavar="NAME", help=f"default: {', '.join(APPLICATIONS)}"
    )
    parser.add_argument("--logs", type=Path, default=INSTALLATIONS / "logs")
    options = parser.parse_args()
    if unknown := set(options.names) - APPLICATIONS.keys():
        parser.error(f"{min(unknown)} is none of {', '.join(APPLICATIONS)}")
    options.logs.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that `run` stops its processes
    failed = False
    for name in options.names or APPLICATIONS:
        log = options.logs / f"{name}.log"
        if run(name, log):
            print(f"{name}: passed", flush=True)
        else:
            failed = True
            print(f"{name}: FAILED; {log} ends with\n{log.read_text()[-1500:]}", flush=True)
    sys.exit(int(failed))


if __name__ == "__main__":
    main()
