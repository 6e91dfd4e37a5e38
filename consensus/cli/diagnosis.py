"""The output of ``raftyard status --for-support``, which has none of the stored data."""

from __future__ import annotations

import json
import platform
from typing import Any, Final

from consensus import __version__
from consensus.client.client import SyncClient
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.problems import Code

_DATA_FREE_CODES: Final = {code.value for code in Code if code.is_data_free}


def diagnosis(client: SyncClient, timeout_s: float) -> str:
    """Return the group's report, the health of each endpoint and the versions, as JSON."""
    report = client.report(timeout_s)
    content = {
        "versions": {
            "python": platform.python_version(),
            "raftyard": __version__,
            "labels": RELEASE_NAMES,
        },
        "health": {
            endpoint: {
                "live": each.live,
                "serving": each.serving,
                "ready": each.ready,
                "problems": [problem.to_json() for problem in each.problems],
            }
            for endpoint, each in client.health(timeout_s).items()
        },
        "report": report.to_json(),
    }
    return json.dumps(json.loads(json.dumps(content), object_hook=_without_data), indent=1)


def _without_data(fields: dict[str, Any]) -> dict[str, Any]:
    """Omit the keys and arguments of timers, and the messages that can quote stored data."""
    private = {"key", "arguments", "halted", "trial_omission"}
    if fields.get("code") not in _DATA_FREE_CODES:
        private |= {"text", "cause"}
    return {name: value for name, value in fields.items() if name not in private}
