"""``manage.py dbshell`` runs ``raftyard sql``."""

from __future__ import annotations

import os
import sys
from typing import Any, Final

from django.db.backends.base.client import BaseDatabaseClient

_FLAGS: Final = ("name", "timeout", "secret_file", "cacert", "cert", "key")


class DatabaseClient(BaseDatabaseClient):
    executable_name = "raftyard"

    @classmethod
    def settings_to_cmd_args_env(
        cls, settings_dict: dict[str, Any], parameters: list[str]
    ) -> tuple[list[str], dict[str, str]]:
        options = settings_dict["OPTIONS"]
        flags = [f"--{key.replace('_', '-')}={options[key]}" for key in _FLAGS if options.get(key)]
        # Other users of the host can read the arguments of a process, but not its environment.
        environment = {"RAFTYARD_ENDPOINTS": settings_dict["NAME"]}
        if options.get("secret"):
            environment["RAFTYARD_SECRET"] = os.fsdecode(options["secret"])
        return [sys.executable, "-m", "consensus.cli", "sql", *flags, *parameters], environment
