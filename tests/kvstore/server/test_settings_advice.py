"""Settings are accepted after the change that their error recommends.

tests/drills/test_kvstore.py follows the advice about data directories and members.
"""

import re
import shlex

import pytest

from consensus.errors import ConfigError
from kvstore.flags.golang import UsageError
from kvstore.server.config import load_config
from kvstore.server.engines import check_capabilities

ALONE = "--initial-cluster=a=http://localhost:2380"
CLIENTS = "--listen-client-urls=http://127.0.0.1:1"
ADVERTISED = "--advertise-client-urls=http://127.0.0.1:1"
SUITE = "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"
SRV = "--discovery-srv=example.test"
HTTP = "--listen-client-http-urls=http://127.0.0.1"
PEERS = "--listen-peer-urls="
OWN = "--initial-advertise-peer-urls="
SECURE = PEERS + "https://127.0.0.1:1"
RETENTION = "--auto-compaction-retention="
ROTATED = "--enable-log-rotation --log-outputs=a.log"
ROTATION = "--log-rotation-config-json="

# The flags that stay, the wrong flag, the advice, and the replacement with the advice's groups.
REPAIRS = [
    (ALONE, "--name=b", r"names (\w+); set --name to one of them", r"--name=\1"),
    (f"--name=a {ALONE}", OWN + "http://127.0.0.1:1", r"a=(\S+) but .* be equal", OWN + r"\1"),
    ("", PEERS + "127.0.0.1:1", r"did you mean (\S+)\?", PEERS + r"\1"),
    ("", PEERS + "http://a.test:1", r"\((\S+)\); names belong in the advertise", OWN + r"\1"),
    (CLIENTS, "", "--advertise-client-urls is required", ADVERTISED),
    (f"{CLIENTS} {ADVERTISED}", f"{HTTP}:1", "give HTTP a port of its own", f"{HTTP}:2"),
    ("", "--pre-vote false", "takes its value with `=`", "--pre-vote=false"),
    ("", "--nmae=a", r"id you mean (\S+)\?", r"\1=a"),
    ("", "--name=\u201ca\u201d", "remove the typographic quotation marks", "--name=a"),
    ("", "--log-level=loud", r"one of (\w+)", r"--log-level=\1"),
    ("", "--cipher-suites=none", r"one of (\w+)", r"--cipher-suites=\1"),
    ("", "--workers=many", r"it must be (\w+)", r"--workers=\1"),
    ("", "--election-timeout=400", r"5 times as .*\[100ms", "--election-timeout=500"),
    ("--tls-min-version=TLS1.3", SUITE, "remove one of them", ""),
    (SUITE, "--tls-min-version=TLS1.3", "remove one of them", ""),
    ("", "--peer-cert-allowed-cn=a", "or remove the setting", ""),
    (f"--name=a {ALONE}", SRV, "Choose one of", ""),
    ("--name=a --engine=pysyncobj", SRV, "use --initial-cluster", ALONE),
    ("--discovery-token=t", "", r"and (\S+) must be set", r"\1=127.0.0.1:1"),
    (SRV, "--initial-cluster=default=http://localhost:2380", "Choose one of", ""),
    (
        "--peer-cert-allowed-cn=a --peer-auto-tls --peer-trusted-ca-file=ca.crt",
        "",
        r"\(http://(\S+)\); use (\S+),",
        PEERS + r"\2\1",
    ),
    (f"{SECURE} --peer-auto-tls --peer-client-cert-auth", "", r"needs (\S+): set", r"\1=ca.crt"),
    (SECURE, "", r"\((\S+), (\S+)\) must be provided", r"\1=a.crt \2=a.key"),
    (
        "--peer-auto-tls",
        f"{SECURE},http://127.0.0.1:1",
        "need different ports",
        f"{SECURE},http://127.0.0.1:2",
    ),
    ("", PEERS + "tcp://127.0.0.1:1", r"scheme must be (\w+)", PEERS + r"\1://127.0.0.1:1"),
    ("", PEERS + "http://127.0.0.1", r'"host:port": (\S+)', PEERS + r"\1:1"),
    ("", PEERS + "http://127.0.0.1:1/a", r"not contain a path: (\S+)/a", PEERS + r"\1"),
    ("", PEERS + "http://a@127.0.0.1:1", r"not contain a user name: (\S+)a@(\S+)", PEERS + r"\1\2"),
    ("", "name=a", r"'(\S+)' .*flags begin with a dash", r"-\1"),
    ("", "--name", r"needs an argument: (\S+)", r"\1 a"),
    ("", "--pre-vote=maybe", r"expected true or (\w+)", r"--pre-vote=\1"),
    ("", "--workers=many", r"from 0 to (\d+)", r"--workers=\1"),
    ("", "--heartbeat-interval=0", r"(\S+) must be >0", r"\1=1"),
    ("", "--election-timeout=60000", "less than 50000ms", "--election-timeout=49999"),
    ("", "--tls-min-version=1", r"one of (TLS[\d.]+)", r"--tls-min-version=\1"),
    ("", "--auth-token=x", r"one of (\w+)", r"--auth-token=\1"),
    ("", "--auth-token=jwt,ttl", "as NAME=VALUE", "--auth-token=jwt,ttl=5m"),
    ("", RETENTION + "x", "or a number of hours", RETENTION + "2"),
    ("--auto-compaction-mode=revision", RETENTION + "x", "a number of revisions", RETENTION + "2"),
    (ROTATED, ROTATION + "[]", r"such as (\{.*\})", ROTATION + r"'\1'"),
    (
        ROTATED,
        ROTATION + """'{"compress":1}'""",
        r"expected (\w+)",
        ROTATION + r"""'{"compress":\1}'""",
    ),
]


@pytest.mark.parametrize(("kept", "wrong", "advice", "repair"), REPAIRS)
def test_the_advice_repairs_the_settings(kept, wrong, advice, repair):
    with pytest.raises((ConfigError, UsageError), match=advice) as error:
        check_capabilities(load_config(shlex.split(f"{kept} {wrong}"), {}))
    repair = re.search(advice, str(error.value)).expand(repair)
    check_capabilities(load_config(shlex.split(f"{kept} {repair}"), {}))


@pytest.mark.parametrize(
    ("wrong", "advice", "repaired"),
    [
        ("name: a\n  data-dir: b", "in the same column", "name: a\ndata-dir: b"),
        ("name: a\ndata-dir: b: c", "in quotes", "name: a\ndata-dir: 'b: c'"),
    ],
)
def test_the_advice_repairs_the_file(tmp_path, wrong, advice, repaired):
    path = tmp_path / "kvstore.yml"
    path.write_text(wrong)
    with pytest.raises(ConfigError, match=advice):
        load_config([f"--config-file={path}"], {})
    path.write_text(repaired)
    assert load_config([f"--config-file={path}"], {}).name == "a"
