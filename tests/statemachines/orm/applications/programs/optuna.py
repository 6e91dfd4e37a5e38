"""Four threads run the trials of one study."""

import optuna

from tests.statemachines.orm.applications.programs import sqlalchemy_url, stored

study = optuna.create_study(study_name="parabola", storage=sqlalchemy_url())
study.optimize(lambda trial: trial.suggest_float("x", -5, 5) ** 2, n_trials=20, n_jobs=4)

loaded = optuna.load_study(study_name="parabola", storage=sqlalchemy_url())
assert sorted(trial.number for trial in loaded.trials) == list(range(20))
assert loaded.best_value == min(trial.params["x"] ** 2 for trial in loaded.trials)
assert stored("SELECT state, count(*) FROM trials GROUP BY state") == [("COMPLETE", 20)]
