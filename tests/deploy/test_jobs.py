"""The Jobs that run ``raftyard switch`` on Kubernetes, and their script.

``test_rollouts.py`` deploys a release with them. ``python -m tests.deploy.test_jobs`` runs more
cases, without ``auto_switch`` and with the manifests' own delays.
"""

import os
import shutil
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.deploy.cluster import MANIFESTS, Cluster
from tests.deploy.hosts import DEPLOY
from tests.deploy.releases import (
    KILLS_MEMBERS,
    PASSES,
    RAISES,
)

OTHER_LABEL = "'wheel' if IS_MEMBER else 'checkout'"


def fail_and_roll_back(cluster, bad, good):
    price = cluster.load.price()
    assert not cluster.deploy(bad)
    assert cluster.load.price() == price
    assert cluster.pods_with(bad) == 1
    assert cluster.deploy(good)
    assert cluster.pods_with(good) == 3


def test_the_script_prints_each_line_of_a_job_once_and_before_its_end(tmp_path):
    """The stand-in for kubectl extends the log at each wait. The Job fails at the third."""
    (tmp_path / "kubectl").write_text(
        """#!/bin/sh
        case $1 in
            wait) echo "line $(wc -l <log)" >>log; echo waited >>output; grep -q 2 log ;;
            logs) cat log ;;
            get) echo FailureTarget ;;
        esac
        """
    )
    (tmp_path / "kubectl").chmod(0o700)
    (tmp_path / "log").touch()
    script = shutil.copy(DEPLOY / "kubernetes/deploy.sh", tmp_path)
    (tmp_path / "kustomization.yaml").write_text("resources: [jobs.yaml]")
    with (tmp_path / "output").open("a") as output:
        variables = {"PATH": f"{tmp_path}:{os.defpath}"}
        assert subprocess.call(script, cwd=tmp_path, env=variables, stdout=output, timeout=60) == 1
    lines = (tmp_path / "output").read_text().splitlines()
    assert lines == ["waited", "line 0", "waited", "line 1", "waited", "line 2"]


def test_the_script_says_how_to_enable_the_jobs(tmp_path):
    (tmp_path / "kubectl").write_text("#!/bin/sh\necho kubectl has run")
    (tmp_path / "kubectl").chmod(0o700)
    variables = {"PATH": f"{tmp_path}:{os.defpath}"}
    script = DEPLOY / "kubernetes/deploy.sh"
    done = subprocess.run([script], env=variables, capture_output=True, text=True, timeout=60)
    assert (done.returncode, done.stdout, "Add jobs.yaml" in done.stderr) == (1, "", True)


def with_max_unavailable():
    """With this feature gate, the controller replaces no pod while one is unready."""
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory)) as cluster:
        first = cluster.install("--feature-gates=MaxUnavailableStatefulSet=true")
        cluster.enable_jobs()
        assert not cluster.deploy(cluster.release(2, label=OTHER_LABEL))
        assert (cluster.pods_with(first), cluster.load.price()) == (2, 1)
        second = cluster.release(2, PASSES)
        with ThreadPoolExecutor() as threads:
            deployment = threads.submit(cluster.deploy, second)
            for pod, count in ("machine-2", 0), ("machine-0", 2):
                assert cluster.run(
                    f"kubectl wait pod/{pod} --for=condition=Ready=false --timeout=3m"
                )
                time.sleep(40)
                assert cluster.pods_with(second) == count
                assert cluster.run(f"kubectl delete pod {pod}")
            assert deployment.result()
        cluster.load.verify(migrated=[2])


def main():
    with tempfile.TemporaryDirectory() as directory, Cluster(Path(directory)) as cluster:
        first = cluster.install()
        cluster.enable_jobs()
        assert not cluster.deploy(cluster.release(2, RAISES))
        assert cluster.pods_with(first) == 3
        fail_and_roll_back(cluster, cluster.release(2, KILLS_MEMBERS), first)

        # Without the Jobs, the update stalls at the first pod. So it does after an early abort.
        second = cluster.release(2, PASSES)
        cluster.set_image(second)
        assert cluster.run(f"kubectl apply --kustomize {MANIFESTS} --selector '!raftyard/step'")
        assert not cluster.run("kubectl rollout status statefulset/machine --timeout=30s")
        cluster.load.client.begin_switch(
            cluster.load.client.report().details["machine-2"].label, 60
        )
        assert cluster.run("kubectl wait pod/machine-2 --for=condition=Ready")
        cluster.load.client.abort_switch()
        assert not cluster.run("kubectl rollout status statefulset/machine --timeout=20s")
        assert (cluster.pods_with(second), cluster.load.price()) == (1, 1)
        assert cluster.deploy(second)

        switch_index = cluster.load.client.report().switch_index
        assert cluster.deploy(cluster.release(2, PASSES))
        assert cluster.load.client.report().switch_index == switch_index
        cluster.load.verify(migrated=[2])
        print(f"each member has all {len(cluster.load.acknowledged)} acknowledged sales")


if __name__ == "__main__":
    main()
    with_max_unavailable()
