"""Reads the flags of etcdctl from its help."""

import re
import subprocess

from tests.interop import require_etcd
from tests.kvstore.cli.kvctl.running import clean_environment
from tests.kvstore.server.names import names as names

THEIR_FLAG = re.compile(r"^ +(?:(-\w), )?(--[\w-]+)( \w+)?  ", re.MULTILINE)


def etcdctl(words, variables):
    command = [require_etcd("etcdctl"), *words]
    return subprocess.run(
        command, env=clean_environment(variables), input=b"", capture_output=True, timeout=60
    )
