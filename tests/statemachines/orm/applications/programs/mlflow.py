"""The tracking store migrates, logs a run, and finds it."""

import mlflow

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

mlflow.set_tracking_uri(sqlalchemy_url())
mlflow.set_experiment("brewing")
with mlflow.start_run(run_name="Green"):
    mlflow.log_param("minutes", 3)
    for step in range(3):
        mlflow.log_metric("taste", step / 2, step=step)


def search(condition):
    return mlflow.search_runs(filter_string=condition, output_format="list")


(run,) = search("metrics.taste > 0.9 AND attributes.run_name LIKE 'Gr%'")
assert (run.info.status, run.data.params) == ("FINISHED", {"minutes": "3"})
assert not search("attributes.run_name LIKE 'gr%'")  # MLflow sets case_sensitive_like
assert stored("SELECT value FROM metrics ORDER BY step") == [(0,), (0.5,), (1,)]
