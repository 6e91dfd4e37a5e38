"""Airflow creates its tables, and runs a DAG in which one task passes a value to another."""

import os
import subprocess
import sys
from pathlib import Path

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

DAG = """
from airflow.sdk import DAG, task

@task
def count():
    return 21

@task
def double(number):
    return 2 * number

with DAG("teas"):
    double(count())
"""
SETTINGS = {
    "AIRFLOW_HOME": str(Path.cwd()),
    "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
    "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": sqlalchemy_url().removeprefix("sqlite+"),
}


def airflow(*arguments):
    command = [sys.executable, "-m", "airflow", *arguments]
    subprocess.run(command, env=os.environ | SETTINGS, check=True)


Path("dags").mkdir()
Path("dags", "teas.py").write_text(DAG)
airflow("db", "migrate")
airflow("dags", "test", "teas")
assert stored("SELECT state FROM dag_run") == [("success",)]
assert stored("SELECT CAST(value AS INT) FROM xcom WHERE task_id = 'double'") == [(42,)]
