"""Downgrade; expected responses are those of etcd 3.7.4."""

from __future__ import annotations

from pathlib import Path

import httpx
import pytest

from tests.clusters import Cluster, Program
from tests.waiting import wait_until_sync


@pytest.mark.slow
def test_validate_enable_restart_and_cancel(tmp_path: Path) -> None:
    with (
        Cluster(Program.kvstore(), tmp_path, 1) as cluster,
        httpx.Client(base_url=f"http://{cluster.endpoints[0]}", timeout=30) as client,
    ):

        def downgrade(action: str, version: str = "") -> str:
            request = {"action": action, "version": version}
            response = client.post("/v3/maintenance/downgrade", json=request).json()
            return response.get("message") or response["version"]

        def wait_for(version: str) -> None:
            wait_until_sync(lambda: client.get("/version").json()["etcdcluster"] == version, 60)

        wait_for("3.7.0")
        assert "wrong downgrade target version format" in downgrade("VALIDATE", "three")
        assert "invalid downgrade target version" in downgrade("ENABLE", "3.5")
        assert downgrade("VALIDATE", "3.6") == downgrade("CANCEL") == "3.7"
        assert downgrade("ENABLE", "3.6.2") == "3.7"
        wait_for("3.6.0")
        cluster.stop()
        cluster.start()
        status = client.post("/v3/maintenance/status").json()
        assert status["downgradeInfo"] == {"enabled": True, "targetVersion": "3.6.0"}
        assert len(client.post("/v3/cluster/member/list").json()["members"]) == 1
        assert "downgrade job in progress" in downgrade("ENABLE", "3.5")
        downgrade("CANCEL")
        wait_for("3.7.0")
