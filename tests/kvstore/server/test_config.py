"""Settings from flags, environment and file, and the message of each check."""

from __future__ import annotations

from pathlib import Path

import attrs
import pytest

from consensus.errors import ConfigError
from consensus.runtime.security.tls import TlsFiles
from kvstore.flags.definitions import FLAGS, Support
from kvstore.flags.golang import UsageError, parse_duration_s
from kvstore.server.config import ServerConfig, load_config

URLS = ("--listen-client-urls", "http://127.0.0.1:1", "--advertise-client-urls", "http://a:1")

HTTPS_PEERS = (
    *("--listen-peer-urls", "https://localhost:2380"),
    *("--initial-advertise-peer-urls", "https://localhost:2380"),
)
HTTPS_CLIENTS = (
    *("--listen-client-urls", "https://127.0.0.1:1,http://127.0.0.1:2"),
    *("--advertise-client-urls", "https://a:1"),
)
CERTIFICATE = ("--peer-cert-file", "cert.pem", "--peer-key-file", "key.pem")


def config(*arguments: str, **environment: str) -> ServerConfig:
    return load_config(arguments, environment)


def test_defaults_equal_those_of_etcd() -> None:
    found = config()
    assert found.name == "default"
    assert found.data_dir == Path("default.etcd")
    assert [url.text for url in found.client_urls] == ["http://localhost:2379"]
    assert found.advertise_client_urls == ("http://localhost:2379",)
    assert {name: [url.text for url in urls] for name, urls in found.initial_cluster.items()} == {
        "default": ["http://localhost:2380"]
    }
    assert (found.heartbeat_interval_ms, found.election_timeout_ms) == (100, 1000)
    assert (found.max_request_bytes, found.max_txn_ops) == (1_572_864, 128)
    assert found.quota_bytes == 2 * 1024**3
    assert found.snapshot_count == 10_000
    assert found.request_timeout_s == 7.0
    assert not found.auto_compaction.enabled
    assert found.engine == "native"
    assert found.warnings == ()


@pytest.mark.parametrize(
    "words",
    [("-name", "x"), ("--name", "x"), ("-name=x",), ("--name=x",), ("--name", "y", "--name=x")],
)
def test_spellings_of_a_flag(words: tuple[str, ...]) -> None:
    assert config(*words).name == "x"


@pytest.mark.parametrize(
    ("words", "on"),
    [
        (("--enable-grpc-gateway",), True),
        (("--enable-grpc-gateway=false",), False),
        (("-enable-grpc-gateway=F",), False),
        (("--enable-grpc-gateway=1",), True),
    ],
)
def test_booleans(words: tuple[str, ...], on: bool) -> None:
    assert config(*words).gateway is config(*words).enable_v2 is on
    assert config(*words, "--enable-v2").enable_v2


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("--nmae", "x"), r"flag provided but not defined: --nmae; did you mean --name"),
        (("--zzzzzzzz",), r"not defined: --zzzzzzzz$"),
        (("--name",), "flag needs an argument: --name"),
        (("--enable-grpc-gateway", "false"), "'false' is not a valid flag"),
        (("start",), "'start' is not a valid flag"),
        (("---name", "x"), "bad flag syntax"),
        (("--=x",), "bad flag syntax"),
    ],
)
def test_wrong_command_lines(words: tuple[str, ...], text: str) -> None:
    with pytest.raises(UsageError, match=text):
        config(*words)


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("--heartbeat-interval", "soon"), "invalid value 'soon' for --heartbeat-interval"),
        (("--snapshot-count=-1",), "not negative"),
        (("--enable-grpc-gateway=maybe",), "expected true or false"),
        (("--watch-progress-notify-interval", "10"), "expected a duration"),
        (("--heartbeat-interval", "0"), "--heartbeat-interval must be >0"),
        (("--election-timeout", "400"), r"election-timeout\[400ms\] should be at least as 5 times"),
        (("--election-timeout", "60000"), "too long, and should be set less than 50000ms"),
        (("--listen-client-urls", "http://127.0.0.1:1"), "--advertise-client-urls is required"),
        ((*URLS[2:], "--listen-client-urls", "127.0.0.1:1"), "scheme must be .*did you mean http"),
        ((*URLS[2:], "--listen-client-urls", "http://127.0.0.1"), 'form "host:port"'),
        ((*URLS[2:], "--listen-client-urls", "http://1.2.3.4:99999"), "is not a URL"),
        ((*URLS[2:], "--listen-client-urls", "http://foo:2379"), "expected IP in URL for binding"),
        ((*URLS[2:], "--listen-client-urls", "http://1.2.3.4:1/x"), "must not contain a path"),
        ((*URLS[2:], "--listen-client-urls", "https://1.2.3.4:1"), "must be provided for client"),
        ((*HTTPS_CLIENTS, "--cert-file", "x"), r"\(--cert-file, --key-file\) must be provided"),
        ((*URLS[2:], "--listen-client-urls", ","), "expected at least one URL"),
        (("--initial-cluster", "a=http://1.1.1.1:1"), "couldn't find local name 'default'"),
        (("--initial-cluster", "default"), "expected NAME=PEER_URL, got 'default'"),
        (
            ("--initial-cluster", "default=http://1.1.1.1:1"),
            "--initial-advertise-peer-urls is http://localhost:2380; they must be equal",
        ),
        (
            ("--initial-cluster", "default=http://localhost:2380,b=http://localhost:2380"),
            "belongs to both default and b",
        ),
        (("--initial-cluster-state", "old"), "unexpected value 'old'; one of new, existing"),
        (("--engine", "raft"), "one of native, pysyncobj, local"),
        (("--log-level", "loud"), "--log-level: unexpected value"),
        (("--auto-compaction-retention", "often"), "1h30m, or a number of hours"),
        (
            ("--auto-compaction-mode=revision", "--auto-compaction-retention=many"),
            "expected a number of revisions",
        ),
        (HTTPS_PEERS, "peer-key-file.* must be provided for peer url https://localhost:2380"),
        ((*HTTPS_PEERS, "--peer-cert-file", "x"), r"peer-cert-file, --peer-key-file\) must be"),
        (("--client-cert-auth",), "--client-cert-auth cannot be enforced: no client URL uses TLS"),
        (("--peer-client-cert-auth",), "cannot be enforced: no peer URL uses TLS"),
        (
            (*HTTPS_PEERS, "--peer-cert-file=c", "--peer-key-file=k", "--peer-client-cert-auth"),
            "--peer-client-cert-auth needs --peer-trusted-ca-file",
        ),
        (
            (*HTTPS_PEERS, "--peer-auto-tls", "--peer-cert-allowed-cn=x"),
            "--peer-cert-allowed-cn needs --peer-trusted-ca-file",
        ),
        (("--peer-cert-allowed-cn", "x"), "--peer-cert-allowed-cn cannot be enforced"),
        (("--client-crl-file", "/nonexistent"), "--client-crl-file: cannot read /nonexistent"),
        (("--peer-crl-file", __file__), "--peer-crl-file: .* is no revocation list"),
        (("--peer-crl-file", "/dev/zero"), "has more than 16777216 bytes"),
        (("--listen-peer-urls", "http://[::1]:1,https://[::1]:1"), "need different ports"),
        (("--discovery-srv=a", "--initial-cluster=a=b"), "multiple discovery or bootstrap flags"),
        (("--discovery-token=a",), "both --discovery-token and --discovery-endpoints"),
        (("--auth-token", "basic"), "unexpected value 'basic'; one of simple, jwt"),
        (("--auth-token", "jwt,ttl"), "as NAME=VALUE; got 'ttl'"),
        (("--auth-token", "jwt,ttl=1s,ttl=2s"), "once at most"),
        (("--config-file", "/nonexistent.yml"), "cannot read /nonexistent.yml: No such file"),
    ],
)
def test_wrong_settings(words: tuple[str, ...], text: str) -> None:
    with pytest.raises(ConfigError, match=text) as caught:
        config(*words)
    assert "\n" not in str(caught.value)


def test_environment_and_flags() -> None:
    found = config("--name", "flag", ETCD_NAME="env", ETCD_DATA_DIR="/d", ETCD_WHAT="x", HOME="/")
    assert (found.name, found.data_dir) == ("flag", Path("/d"))
    assert found.warnings == ("unrecognized environment variable ETCD_WHAT=x",)


def test_the_flags_of_etcds_tutorial() -> None:
    peers = ",".join(f"infra{n}=http://10.0.1.1{n}:2380" for n in range(3))
    found = config(
        *("--name", "infra0", "--initial-advertise-peer-urls", "http://10.0.1.10:2380"),
        *("--listen-peer-urls", "http://10.0.1.10:2380"),
        *("--listen-client-urls", "http://10.0.1.10:2379,http://127.0.0.1:2379"),
        *("--advertise-client-urls", "http://10.0.1.10:2379"),
        *("--initial-cluster", peers, "--initial-cluster-state", "new"),
    )
    assert list(found.initial_cluster) == ["infra0", "infra1", "infra2"]
    assert [url.address for url in found.client_urls] == ["10.0.1.10:2379", "127.0.0.1:2379"]


def test_support_of_every_flag() -> None:
    samples = {
        "bool": "true",
        "string": "x",
        "int": "7",
        "uint": "7",
        "duration": "7s",
        "ignored": "3",
    }
    for name, flag in FLAGS.items():
        if flag.support is Support.USED:
            continue
        assert flag.reason
        value = "false" if flag.default is True else samples[flag.kind]
        (warning,) = config(f"--{name}={value}").warnings
        assert warning == f"--{name} has no effect: {flag.reason}"
        default = str(flag.default).lower() if flag.kind == "bool" else None
        if default is not None:
            assert config(f"--{name}={default}").warnings == (), "its default changes nothing"


def test_config_file(tmp_path: Path) -> None:
    path = tmp_path / "etcd.yml"
    path.write_text(
        "name: filed\n"
        "data-dir: /somewhere\n"
        "listen-client-urls: http://127.0.0.1:5,http://127.0.0.1:6\n"
        "advertise-client-urls: http://127.0.0.1:5\n"
        "election-timeout: 2000\n"
        "enable-grpc-gateway: false\n"
        "auto-compaction-mode: revision\n"
        'auto-compaction-retention: "1000"\n'
        "watch-progress-notify-interval: 2000000000\n"
        "client-transport-security:\n  cert-file: ''\n  auto-tls: false\n"
    )
    found = config("--config-file", str(path), "--name", "flag", ETCD_DATA_DIR="/env")
    assert (found.name, found.data_dir, found.gateway) == ("filed", Path("/somewhere"), False)
    assert len(found.client_urls) == 2
    assert found.auto_compaction.retention_revisions == 1000
    assert found.progress_notify_interval_s == 2.0
    assert found.warnings == (
        "--config-file is given, so these flags and variables are ignored: data-dir, name",
    )


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("name: [", "is not valid YAML"),
        ("- name", "must hold `name: value` lines"),
        ("peer-transport-security: x.pem", "must hold `name: value` lines"),
        ("name: {a: b}", "name must be one value"),
    ],
)
def test_wrong_config_files(tmp_path: Path, text: str, message: str) -> None:
    path = tmp_path / "etcd.yml"
    path.write_text(text)
    with pytest.raises(ConfigError, match=message) as caught:
        config("--config-file", str(path))
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("retention", "seconds"),
    [("1", 3600), ("30m", 1800), ("1h30m", 5400), ("0", 0), ("72h", 259_200)],
)
def test_periodic_retention(retention: str, seconds: float) -> None:
    assert config("--auto-compaction-retention", retention).auto_compaction.retention_s == seconds


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("300ms", 0.3), ("1.5h", 5400), ("1h30m10s", 5410), ("0", 0), ("-2s", -2), ("5us", 5e-6)],
)
def test_durations(text: str, seconds: float) -> None:
    assert parse_duration_s(text) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "10", "s", "1x", "1h 2m", "h1"])
def test_wrong_durations(text: str) -> None:
    with pytest.raises(ValueError, match="expected a duration"):
        parse_duration_s(text)


def test_a_missing_listen_peer_url_causes_a_warning() -> None:
    """``member add`` prints the URL to advertise, but not the one to listen on."""
    printed = ("--initial-advertise-peer-urls", "http://10.0.1.13:2380")
    (warning,) = config(*printed, "--initial-cluster", "default=http://10.0.1.13:2380").warnings
    assert warning.endswith("on http://localhost:2380: give --listen-peer-urls as well")


def test_quota() -> None:
    assert config("--quota-backend-bytes=-1").quota_bytes == -1
    assert config("--quota-backend-bytes=53248").quota_bytes == 53_248
    assert "advised" in config("--quota-backend-bytes=9000000000").warnings[0]


def test_certificates_for_peers(tmp_path: Path) -> None:
    assert config().peer_tls.empty
    restored = load_config(
        ("--initial-advertise-peer-urls", "https://localhost:2380"), {}, offline=True
    )
    assert restored.initial_cluster["default"][0].scheme == "https"
    by_flags = config(*HTTPS_PEERS, *CERTIFICATE, "--peer-trusted-ca-file", "ca.pem")
    path = tmp_path / "etcd.yml"
    path.write_text(
        "listen-peer-urls: https://localhost:2380\n"
        "initial-advertise-peer-urls: https://localhost:2380\n"
        "client-transport-security:\n"
        "peer-transport-security:\n"
        "  cert-file: cert.pem\n"
        "  key-file: key.pem\n"
        "  trusted-ca-file: ca.pem\n"
        "  client-cert-auth: false\n"
        "  auto-tls: false\n"
    )
    assert config("--config-file", str(path)).peer_tls == by_flags.peer_tls
    by_environment = config(
        *HTTPS_PEERS,
        ETCD_PEER_CERT_FILE="cert.pem",
        ETCD_PEER_KEY_FILE="key.pem",
        ETCD_PEER_TRUSTED_CA_FILE="ca.pem",
        ETCD_PEER_CLIENT_CERT_AUTH="true",
    )
    assert by_environment.peer_tls == attrs.evolve(by_flags.peer_tls, require_client_cert=True)
    assert by_flags.peer_tls == TlsFiles(
        cert=Path("cert.pem"),
        key=Path("key.pem"),
        trusted_ca=Path("ca.pem"),
        flags=("--peer-cert-file", "--peer-key-file", "--peer-trusted-ca-file"),
    )


def test_certificates_for_clients(tmp_path: Path) -> None:
    assert config().client_tls.empty
    flags = "--cert-file=c", "--key-file=k", "--trusted-ca-file=a"
    found = config(*HTTPS_CLIENTS, *flags, ETCD_CLIENT_CERT_AUTH="true")
    files = TlsFiles(cert=Path("c"), key=Path("k"), trusted_ca=Path("a"), require_client_cert=True)
    assert found.client_tls == files
    assert [url.scheme for url in found.client_urls] == ["https", "http"]
    path = tmp_path / "etcd.yml"
    path.write_text(
        "listen-client-urls: https://127.0.0.1:1\n"
        "advertise-client-urls: https://a:1\n"
        "client-transport-security: \n"
        "  {cert-file: c, key-file: k, trusted-ca-file: a, client-cert-auth: true}\n"
    )
    assert config("--config-file", str(path)).client_tls == files


def test_the_engine_limits_the_size_of_requests() -> None:
    assert config("--max-request-bytes=10485760").warnings == ()
    assert "advised 10485760" in config("--max-request-bytes=134217728").warnings[0]
    assert config("--max-request-bytes=134217729").max_request_bytes == 134217728
    found = config("--max-request-bytes=16777217", "--engine=pysyncobj")
    assert "is lowered to 16777216" in found.warnings[0]


@pytest.mark.parametrize(
    ("words", "warning"),
    [
        ("--cert-file=x --key-file=y", "have no effect on http://localhost:2379"),
        ("--bcrypt-cost=3", "10 is used"),
        ("--auth-token=simple,ttl=5s", "options have no effect"),
        ("--discovery-srv-name=x", "no effect without --discovery-srv"),
        ("--log-rotation-config-json={}", "no effect without --enable-log-rotation"),
        ("--watch-progress-notify-interval=0s --auth-token-ttl=0 --max-concurrent-streams=0", ""),
        ("--auto-compaction-mode= --auto-compaction-retention= --listen-client-urls=", ""),
        ("--listen-peer-urls=http://localhost:2380,http://localhost:2380", ""),
    ],
)
def test_values_that_leave_the_defaults(words: str, warning: str) -> None:
    found = config(*words.split())
    assert attrs.evolve(found, warnings=()) == config()
    assert [warning in each for each in found.warnings] == [True] * bool(warning)


def test_values_that_are_corrected() -> None:
    found = config(
        "--watch-progress-notify-interval=1ms",
        "--auth-token=jwt,ttl=1m,other=1",
        "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        *("--auto-compaction-mode=revision", "--auto-compaction-retention=1h"),
    )
    assert (found.progress_notify_interval_s, found.auth_token) == (0.1, {"ttl": "1m"})
    assert found.client_tls.limits.ciphers == ("ECDHE-RSA-AES128-GCM-SHA256",)
    assert not found.auto_compaction.enabled
    assert len(found.warnings) == 4


def test_old_names_have_their_effect() -> None:
    found = config(*HTTPS_PEERS, *CERTIFICATE, "--peer-ca-file=ca", "--debug", "--log-output=x")
    assert found.peer_tls.trusted_ca == Path("ca")
    assert (found.log_level, found.log_outputs) == ("debug", ("x",))


def test_the_own_url_may_be_listed_by_its_address() -> None:
    (url,) = config("--initial-cluster=default=http://127.0.0.1:2380").initial_cluster["default"]
    assert url.host == "127.0.0.1"


def test_zero_has_etcds_meaning() -> None:
    assert config("--snapshot-count=0").snapshot_count == 10_000
    assert config("--grpc-keepalive-interval=0").keepalive_interval_s == 0
    assert config("--grpc-keepalive-timeout=0s").keepalive_interval_s == 0
    assert config("--grpc-keepalive-interval=1ms").keepalive_interval_s == 1


def test_the_newer_name_of_a_flag_has_precedence() -> None:
    old = "--experimental-watch-progress-notify-interval=2s"
    assert config(old).progress_notify_interval_s == 2
    assert config("--watch-progress-notify-interval=5s", old).progress_notify_interval_s == 5


@pytest.mark.parametrize("word", ["--v=3", "--snapshot", "--force", "--raft-read-timeout=9s"])
def test_flags_that_etcd_ignores(word: str) -> None:
    (warning,) = config(word).warnings
    assert "has no effect" in warning


@pytest.mark.parametrize(
    ("text", "value"),
    [("010", 8), ("0x1F", 31), ("0b11", 3), ("1_000", 1000), ("1e3", 1000), (" 7\r", 7), ("+5", 5)],
)
def test_numbers(text: str, value: int) -> None:
    assert config("--max-txn-ops", text).max_txn_ops == value
    assert config(ETCD_MAX_TXN_OPS=text).max_txn_ops == value


@pytest.mark.parametrize("text", ["", "08", "1.5", "1__0", "0x", "²", "1e99", "9" * 5000, "١"])
def test_wrong_numbers(text: str) -> None:
    with pytest.raises(ConfigError, match="--max-txn-ops: expected a whole number") as caught:
        config("--max-txn-ops", text)
    assert len(str(caught.value)) < 500


def test_white_space_around_variables() -> None:
    """A file saved on Windows ends each value with a carriage return."""
    found = config(ETCD_NAME="a\r", ETCD_LOG_LEVEL="INFO ", ETCD_DATA_DIR=" \r", ETCD_PRE_VOTE="No")
    assert (found.name, found.log_level, found.pre_vote) == ("a", "info", False)
    assert found.data_dir == Path("a.etcd")


def test_errors_name_the_variable() -> None:
    with pytest.raises(ConfigError, match=r"'x' for --max-txn-ops: .* \(ETCD_MAX_TXN_OPS\)"):
        config(ETCD_MAX_TXN_OPS="x")
    with pytest.raises(ConfigError, match=r"unexpected value 'loud'.* \(ETCD_LOG_LEVEL\)"):
        config(ETCD_LOG_LEVEL="loud")


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (("--name", ""), "--name must not be empty"),
        (("--data-dir", "“/data”"), "'“/data”' for --data-dir: remove the typographic quotation"),
        (("--listen-client-http-urls", "http://localhost:2379"), "give HTTP a port of its own"),
        (("--advertise-client-urls", "http://:2379"), 'form "host:port"'),
        (("--listen-peer-urls", "http://1.2.3.4:1 http://1.2.3.4:2"), "white space inside"),
        (("--cipher-suites", "AES"), "unexpected TLS cipher suite 'AES'"),
    ],
)
def test_more_wrong_settings(words: tuple[str, ...], text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        config(*words)


def test_a_very_long_unknown_flag_is_shortened() -> None:
    with pytest.raises(UsageError) as caught:
        config("--" + "x" * 100_000)
    assert len(str(caught.value)) < 200


def test_quotation_marks_around_a_value_cause_a_warning() -> None:
    """docker's --env-file keeps them, while a shell removes them."""
    (warning,) = config(ETCD_DATA_DIR='"/data"').warnings
    assert warning.startswith('--data-dir="/data" has quotation marks')
    assert warning.endswith("(ETCD_DATA_DIR)")
