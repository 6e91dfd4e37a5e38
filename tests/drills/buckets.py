"""Tests of backups in object storage, which ``test_backups.py`` runs in a network namespace.

Without an endpoint obstore contacts the real cloud, and without credentials it asks the cloud's
metadata service. So every test that passes a URL belongs here, where each store has dummy
credentials and a loopback endpoint, and no other address can be reached.
"""

import base64
import contextlib
import email.utils
import hmac
import http.server
import json
import os
import re
import secrets
import shutil
import socket
import sqlite3
import subprocess
import sys
import threading
import time

import httpx
import pytest

from consensus import (
    ConfigError,
    IncompatibleProgram,
    Replica,
    StorageError,
    SyncClient,
    check_release,
    proxy,
)
from consensus.backup.file import open_backup
from consensus.backup.objects.location import PART_BYTES, Location
from consensus.hosting.uploads import Uploads
from statemachines import Database, Map
from statemachines.sqlite import import_database
from tests.certificates import Authority
from tests.drills.manual import sections
from tests.drills.mock_store import mock_store, relay_without_parts
from tests.drills.shop import WAIT_S
from tests.drills.shop import drill as drill
from tests.interop import require_azurite, require_minio, require_program, require_seaweedfs
from tests.waiting import wait_until_sync

S3_PORT, FILER_PORT, FAULTY_PORT, MEMBER = 8333, 8888, 9000, "127.0.0.1:7001"
CLIENT = "http://127.0.0.1:7002"
KEY, SECRET, TOKEN = "dummy-key", "dummy-secret", "dummy-token"
FAULTY = f"http://127.0.0.1:{FAULTY_PORT}"
ACCOUNT = {"client_email": "dummy", "private_key": SECRET, "private_key_id": KEY}
MOCK, TLS_MOCK, EXPIRED_MOCK, AZURITE = (f"127.0.0.1:{port}" for port in range(9001, 9005))
SELF_SIGNED_MOCK, MINIO = "127.0.0.1:9005", "127.0.0.1:9006"
AZURE_KEY = base64.b64encode(SECRET.encode()).decode()
RIGHTS = {
    KEY: ["Read", "Write", "List"],
    "dummy-reader": ["Read", "List"],
    "dummy-folder": [f"{right}:bucket/shop/*" for right in ("Read", "Write", "List")],
}
ENVIRONMENT = {
    "AWS_METADATA_ENDPOINT": f"http://{MOCK}",
    "AZURE_MSI_ENDPOINT": f"http://{MOCK}/identity",
    "AWS_ENDPOINT": f"http://127.0.0.1:{S3_PORT}",
    "AWS_ACCESS_KEY_ID": KEY,
    "AWS_SECRET_ACCESS_KEY": SECRET,
    "AWS_ALLOW_HTTP": "true",
    "GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps(
        {**ACCOUNT, "gcs_base_url": FAULTY, "disable_oauth": True}
    ),
    "GOOGLE_ALLOW_HTTP": "true",
    "AZURE_STORAGE_ENDPOINT": FAULTY,
    "AZURE_STORAGE_ACCOUNT_NAME": "dummy",
    "AZURE_STORAGE_SAS_KEY": f"sig={TOKEN}",
    "AZURE_ALLOW_HTTP": "true",
}


@pytest.fixture(scope="module", autouse=True)
def isolation(tmp_path_factory):
    devices = subprocess.check_output(["ip", "-json", "link", "show", "up"])
    if [each["ifname"] for each in json.loads(devices) if each] != ["lo"]:
        pytest.exit("these tests need their own network namespace: run test_backups.py", 1)
    with pytest.MonkeyPatch.context() as patch:
        for name in filter(re.compile(r"(?i)aws_|google_|azure_|.*_proxy").match, [*os.environ]):
            patch.delenv(name)
        for name, value in {**ENVIRONMENT, "HOME": str(tmp_path_factory.mktemp("home"))}.items():
            patch.setenv(name, value)
        yield


@pytest.fixture(scope="module")
def seaweedfs(isolation, tmp_path_factory):
    """A real S3 server with the bucket "bucket"."""
    home = tmp_path_factory.mktemp("weed")
    users = [
        {"name": key, "credentials": [{"accessKey": key, "secretKey": SECRET}], "actions": rights}
        for key, rights in RIGHTS.items()
    ]
    (home / "s3.json").write_text(json.dumps({"identities": users}))
    flags = (
        "-ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -dir=. -s3 -s3.config=s3.json "
        "-s3.port.iceberg=0 -s3.localSocket=s3.sock -filer.localSocket=filer.sock -volume.max=14 "
        "-master.volumeSizeLimitMB=64 -volume.minFreeSpace=1MiB -master.peers=none"
    )

    def is_ready():
        assert server.poll() is None, (home / "log").read_text()
        with contextlib.suppress(httpx.TransportError, OSError):
            socket.create_connection(("127.0.0.1", S3_PORT)).close()
            url = f"http://127.0.0.1:{FILER_PORT}/buckets/bucket/ready"
            return client.put(url, content=bytes(100_000)).is_success

    command = [require_seaweedfs(), "server", *flags.split()]
    with (
        (home / "log").open("w") as log,
        httpx.Client(timeout=WAIT_S) as client,
        subprocess.Popen(command, cwd=home, stdout=log, stderr=log) as server,
    ):
        try:
            wait_until_sync(is_ready, 2 * WAIT_S)
            yield
        finally:
            server.kill()


@pytest.fixture(scope="module")
def azurite(isolation, tmp_path_factory):
    """Azure's emulator with the container "bucket". Yields the variables for it."""

    def creates_container():
        assert server.poll() is None
        headers = {"x-ms-date": email.utils.formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
        lines = ["PUT", *[""] * 11, *map(":".join, headers.items()), "/shop/shop/bucket"]
        signed = "\n".join([*lines, "restype:container"]).encode()
        signature = base64.b64encode(hmac.digest(SECRET.encode(), signed, "sha256")).decode()
        headers["Authorization"] = f"SharedKey shop:{signature}"
        with contextlib.suppress(httpx.ConnectError):
            url = f"http://{AZURITE}/shop/bucket?restype=container"
            return client.put(url, headers=headers).raise_for_status()

    flags = "--blobHost 127.0.0.1 --blobPort 9004 --disableTelemetry --inMemoryPersistence --silent"
    command, home = [require_azurite(), *flags.split()], tmp_path_factory.mktemp("azurite")
    variables = os.environ | {"AZURITE_ACCOUNTS": f"shop:{AZURE_KEY}"}
    with (
        httpx.Client(timeout=WAIT_S) as client,
        subprocess.Popen(command, cwd=home, env=variables) as server,
    ):
        try:
            wait_until_sync(creates_container, 2 * WAIT_S)
            yield {
                "AZURE_STORAGE_ENDPOINT": f"http://{AZURITE}/shop",
                "AZURE_STORAGE_ACCOUNT_NAME": "shop",
                "AZURE_STORAGE_ACCOUNT_KEY": AZURE_KEY,
                "AZURE_STORAGE_SAS_KEY": None,
            }
        finally:
            server.kill()


@pytest.fixture(scope="module")
def mocks(isolation, tmp_path_factory):
    """Yields the directory with "authority.pem", the CA of the mock stores that have TLS."""
    authority = Authority(tmp_path_factory.mktemp("certificates"))
    own = authority.file.with_name("own.pem"), authority.file.with_name("own.key")
    request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=a -addext subjectAltName=IP:127.0.0.1"
    command = [require_program("openssl"), *request.split(), "-out", own[0], "-keyout", own[1]]
    subprocess.run(command, check=True, capture_output=True)
    with (
        mock_store(9005, own),
        mock_store(9001),
        mock_store(9002, authority.sign("valid", hosts=("127.0.0.1",))),
        mock_store(9003, authority.sign("expired", expired=True)),
    ):
        yield authority.file.parent


def set_variables(patch, variables):
    for name, value in variables.items():
        if value is None:
            patch.delenv(name)
        else:
            patch.setenv(name, value)


class FaultyStore(http.server.BaseHTTPRequestHandler):
    """Rejects each request with a response that repeats it, as S3 does for a wrong signature."""

    def reject(self):
        self.server.requests.append(f"{self.command} {self.path}")
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.may_answer.wait()
        body = f"<Error><Code>SignatureDoesNotMatch</Code>{self.path} "
        body += f"{list(self.headers.values())}</Error>"
        self.send_response(403)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body.encode())

    do_GET = do_HEAD = do_PUT = do_POST = reject

    def log_message(self, *_):
        pass


@pytest.fixture
def faulty():
    with http.server.ThreadingHTTPServer(("127.0.0.1", FAULTY_PORT), FaultyStore) as server:
        server.requests, server.may_answer = [], threading.Event()
        server.may_answer.set()
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield server
        server.may_answer.set()
        server.shutdown()


def member(tmp_path, url, **options):
    options |= {"backup_directory": tmp_path / "saved", "backup_upload": url}
    replica = Replica("a", {"a": MEMBER}, tmp_path / "a", **options)
    replica.replicate(Map())
    return replica


def warning_of(replica, words):
    def found():
        return [each for each in replica.status().problems if words in each]

    wait_until_sync(found, WAIT_S, words)
    (problem,) = found()
    assert problem.code == "backup-failed"
    return problem


def last_upload_s(replica):
    pattern = r"(?m)^raftyard_backup_upload_timestamp_seconds\S* (\S+)"
    return float(re.search(pattern, replica.metrics())[1])


def objects_in(folder):
    import obstore.store

    pages = obstore.store.from_url("s3://bucket").list(folder)
    return {each["path"].rpartition("/")[2]: each for page in pages for each in page}


def test_a_member_without_a_url_does_not_import_obstore(tmp_path):
    with member(tmp_path, None) as replica:
        wait_until_sync(lambda: [*tmp_path.glob("saved/*.backup")], WAIT_S)
        replica.backup(tmp_path / "backup")
    assert check_release([Map()], tmp_path / "backup") == []
    assert "obstore" not in sys.modules, "this test must be the first"


def test_a_missing_extra_is_named(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "obstore", None)
    with pytest.raises(ConfigError, match="obstore is missing: pip install"):
        member(tmp_path, "s3://bucket")


def test_an_invalid_url_is_rejected_without_quoting_it(tmp_path):
    for url in f"s3://{KEY}:{SECRET}@bucket", f"az://a/b?sig={SECRET}", "s3://", "/mnt/backups":
        with pytest.raises(ConfigError, match="must look like s3://bucket/path") as raised:
            member(tmp_path, url)
        assert SECRET not in str(raised.value)
    with pytest.raises(ConfigError, match="need backup_directory="):
        Replica("a", {"a": MEMBER}, tmp_path, backup_upload="s3://bucket")


def test_a_url_as_backup_directory_has_left_readable_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "s3:/bucket").mkdir(parents=True)
    with member(tmp_path, None) as replica:
        info = replica.backup("s3://bucket/local.backup")
        with pytest.raises(StorageError, match="save this one to a local file"):
            replica.backup("s3://other/local.backup")
    with open_backup("s3://bucket/local.backup") as backup:
        assert backup.info == info


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_a_rejection_quotes_no_credentials_and_saves_no_new_backup(
    scheme, faulty, tmp_path, monkeypatch, capfd, caplog
):
    monkeypatch.setattr("consensus.hosting.uploads.RETRY_S", 0.01)
    monkeypatch.setenv("AWS_ENDPOINT", FAULTY)
    monkeypatch.setenv("AWS_SESSION_TOKEN", TOKEN)
    with member(tmp_path, f"{scheme}://bucket/shop/") as replica:
        problem = warning_of(replica, "403 Forbidden, SignatureDoesNotMatch")
        wait_until_sync(lambda: sum("PUT /bucket/shop" in it for it in faulty.requests) > 2, WAIT_S)
    (file,) = tmp_path.glob("saved/*")
    assert f"cannot upload {file.name} to {scheme}://bucket/shop:" in problem
    with pytest.raises(StorageError, match=f"{scheme}://bucket/a.backup: 403") as raised:
        check_release([Map()], f"{scheme}://bucket/a.backup")
    log = "".join(capfd.readouterr()) + caplog.text
    assert "the upload of a backup failed" in log
    assert "dummy" not in f"{problem} {raised.value} {log}"


def test_a_silent_store_delays_neither_commands_nor_backups_nor_the_shutdown(
    faulty, tmp_path, monkeypatch
):
    monkeypatch.setattr("consensus.report.records.BACKUP_GRACE_S", 0)
    monkeypatch.setenv("AWS_ENDPOINT", FAULTY)
    monkeypatch.setenv("AWS_TIMEOUT", "1h")
    faulty.may_answer.clear()
    with member(tmp_path, "s3://silent", backup_interval_s=0.1) as replica:
        wait_until_sync(lambda: any("/silent/" in it for it in faulty.requests), WAIT_S)
        warning_of(replica, "the upload of a backup to s3://silent is overdue")
        proxy(replica, Map).put("a", 1)
        wait_until_sync(lambda: len([*tmp_path.glob("saved/*.backup")]) > 2, WAIT_S)
    assert sum("/silent/" in it for it in faulty.requests) == 1


@pytest.mark.new_interpreter
def test_a_served_member_exits_during_an_upload(faulty, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_ENDPOINT", FAULTY)
    monkeypatch.setenv("AWS_TIMEOUT", "1h")
    faulty.may_answer.clear()
    serve = "serve", "statemachines:Map", "--backup-dir=saved", "--backup-upload=s3://served"
    with subprocess.Popen([f"{sys.prefix}/bin/raftyard", *serve], cwd=tmp_path) as process:
        try:
            # The upload that the previous test has abandoned can reach this store too.
            wait_until_sync(lambda: any("/served/" in it for it in faulty.requests), 2 * WAIT_S)
            process.terminate()
            assert process.wait(WAIT_S) == 0
        finally:
            process.kill()


S3, AZ, GS, WORKS = "s3://bucket", "az://bucket", "gs://bucket", ""
ON_MOCK, WITH_CA = {"AWS_ENDPOINT": f"http://{MOCK}"}, {"SSL_CERT_FILE": "authority.pem"}
WITH_SAS = {"AZURE_STORAGE_ACCOUNT_KEY": None, "AZURE_STORAGE_SAS_KEY": f"sig={TOKEN}"}
MISTAKES = [
    # Schemes and endpoints
    (S3, {"AWS_ENDPOINT": f"127.0.0.1:{S3_PORT}"}, "AWS_ENDPOINT must start with https://"),
    (S3, {"AWS_ENDPOINT": f"s3://127.0.0.1:{S3_PORT}"}, "AWS_ENDPOINT must start with https://"),
    (S3, {"AWS_ENDPOINT": f"https://127.0.0.1:{S3_PORT}"}, "the store has no TLS"),
    (S3, {"AWS_ENDPOINT": "http://127.0.0.1:port"}, "is malformed"),
    (S3, {"AWS_ENDPOINT": FAULTY}, "Connection refused"),
    (S3, {"AWS_ALLOW_HTTP": None}, "set AWS_ALLOW_HTTP=true"),
    (S3, {"AWS_ALLOW_HTTP": "true # no TLS"}, "neither true nor false"),
    (AZ, {"AZURE_ALLOW_HTTP": None}, "set AZURE_ALLOW_HTTP=true"),
    (AZ, {"AZURE_STORAGE_ENDPOINT": AZURITE}, "must start with https://"),
    (AZ, {"AZURE_STORAGE_ENDPOINT": "localhost:9004", **WITH_SAS}, "must start with https://"),
    ("az://misspelled", {}, "ContainerNotFound"),
    # Regions
    (S3, {"AWS_REGION": "eu-west-1"}, WORKS),
    ("s3://elsewhere", ON_MOCK, "Set AWS_REGION"),
    # Keys and rights
    (S3, {"AWS_ACCESS_KEY_ID": "dummy-other"}, "InvalidAccessKeyId"),
    (S3, {"AWS_SECRET_ACCESS_KEY": "dummy-other"}, "SignatureDoesNotMatch"),
    (S3, {"AWS_ACCESS_KEY_ID": None}, "AWS_ACCESS_KEY_ID is not set"),
    (S3, {"AWS_SECRET_ACCESS_KEY": None}, "AWS_SECRET_ACCESS_KEY is not set"),
    (S3, {"AWS_ACCESS_KEY_ID": None, "AWS_SECRET_ACCESS_KEY": None}, "no key is set"),
    (S3, {"AWS_ACCESS_KEY_ID": "dummy-reader"}, "AccessDenied"),
    (S3, {"AWS_ACCESS_KEY_ID": "dummy-folder"}, "AccessDenied"),
    (AZ, {"AZURE_STORAGE_ACCOUNT_KEY": "dummyKey"}, "403 Forbidden, Auth"),
    (AZ, {"AZURE_STORAGE_ACCOUNT_KEY": SECRET}, "not valid Base64"),
    (AZ, {"AZURE_STORAGE_ACCOUNT_KEY": None}, "no key is set"),
    (AZ, {**WITH_SAS, "AZURE_STORAGE_SAS_KEY": TOKEN}, "SAS token is malformed"),
    (AZ, {**WITH_SAS, "AZURE_STORAGE_SAS_KEY": f"sig={TOKEN}%ff"}, "SAS token is malformed"),
    (AZ, {"AZURE_STORAGE_ACCOUNT_NAME": None}, "ACCOUNT_NAME is not set"),
    (
        GS,
        {"GOOGLE_SERVICE_ACCOUNT_KEY": json.dumps({**ACCOUNT, "gcs_base_url": FAULTY})},
        "key is not valid",
    ),
    # White space
    (S3, {"AWS_ENDPOINT": f"http://127.0.0.1:{S3_PORT} "}, "AWS_ENDPOINT has white space"),
    (S3, {"AWS_ACCESS_KEY_ID": f"{KEY}\n"}, "AWS_ACCESS_KEY_ID has white space"),
    (S3, {"AWS_SECRET_ACCESS_KEY": f" {SECRET}"}, "AWS_SECRET_ACCESS_KEY has white space"),
    (S3, {"AWS_REGION": "us-east-1\r"}, "AWS_REGION has white space"),
    (S3, {"AWS_SESSION_TOKEN": f"{TOKEN}\n{TOKEN}"}, "contains an invalid character"),
    (AZ, {"AZURE_STORAGE_ACCOUNT_KEY": f"{AZURE_KEY}\n"}, "ACCOUNT_KEY has white space"),
    # Certificates
    (S3, {"AWS_ENDPOINT": f"https://{TLS_MOCK}"}, "Set SSL_CERT_FILE"),
    (S3, {"AWS_ENDPOINT": f"https://{TLS_MOCK}", "SSL_CERT_FILE": "absent"}, "Set SSL_CERT_FILE"),
    (S3, {"AWS_ENDPOINT": f"https://{TLS_MOCK}", **WITH_CA}, WORKS),
    (S3, {"AWS_ENDPOINT": "https://localhost:9002", **WITH_CA}, "for another host name"),
    (S3, {"AWS_ENDPOINT": f"https://{EXPIRED_MOCK}", **WITH_CA}, "has expired"),
    (S3, {"AWS_ENDPOINT": f"https://{SELF_SIGNED_MOCK}", "SSL_CERT_FILE": "own.pem"}, "CA:FALSE"),
    # Proxies, and other answers
    (S3, {"AWS_ENDPOINT": f"https://{TLS_MOCK}", "HTTPS_PROXY": f"http://{MOCK}"}, "HTTPS_PROXY"),
    ("s3://proxied", ON_MOCK, "a proxy has rejected"),
    ("s3://login", ON_MOCK, "may be a login page"),
    ("s3://full", ON_MOCK, "409 Conflict, XMinio.S3Quota"),
    # Checksums and slow links
    ("s3://strict", ON_MOCK, WORKS),
    ("s3://locked-denied", ON_MOCK, "403 Forbidden"),
    ("s3://locked", ON_MOCK, WORKS),
    ("s3://plain", ON_MOCK, WORKS),
    ("s3://slow", {**ON_MOCK, "AWS_TIMEOUT": "100ms"}, "set AWS_TIMEOUT=10m"),
    (
        "az://slow",
        {"AZURE_STORAGE_ENDPOINT": f"http://{MOCK}", "AZURE_TIMEOUT": "100ms"},
        "set AZURE_TIMEOUT=10m",
    ),
    (S3, {"AWS_TIMEOUT": "600"}, "needs a unit"),
]


@pytest.mark.parametrize(("url", "mistake", "cause"), MISTAKES)
@pytest.mark.usefixtures("seaweedfs")
async def test_a_mistake_is_harmless_or_explained_and_uploads_continue(
    url, mistake, cause, mocks, request, tmp_path, monkeypatch, capfd, caplog
):
    monkeypatch.setattr("consensus.backup.objects.location._RETRIES", {"max_retries": 0})
    monkeypatch.chdir(mocks)
    if url.startswith("az:"):
        set_variables(monkeypatch, request.getfixturevalue("azurite"))
    (file := tmp_path / secrets.token_hex()).write_bytes(b"content")
    uploads = Uploads(f"{url}/mistakes", keep=1)
    with monkeypatch.context() as patch:
        set_variables(patch, mistake)
        assert await uploads._attempt(file) == (cause == WORKS), uploads.problems(WAIT_S)
    report = " ".join(uploads.problems(WAIT_S))
    assert cause in report and bool(uploads.uploaded_ms) == (cause == WORKS)
    assert not re.search(f"dummy|{AZURE_KEY}", "".join([report, *capfd.readouterr(), caplog.text]))
    if url in (S3, AZ):
        assert await uploads._attempt(file) and not uploads.problems(WAIT_S)


def test_uploads_catch_up_when_the_credentials_are_corrected(seaweedfs, tmp_path, monkeypatch):
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    monkeypatch.setattr("consensus.hosting.uploads.RETRY_S_MAX", 1)
    options = {"backup_interval_s": 0.2, "backup_keep": 1000}
    with member(tmp_path, "s3://bucket/late", **options) as replica:
        assert "credentials" in warning_of(replica, "SignatureDoesNotMatch").remedy
        assert last_upload_s(replica) == 0
        began_s = int(time.time())
        wait_until_sync(lambda: len([*tmp_path.glob("saved/*.backup")]) > 2, WAIT_S)
        replica._started().runner.backups._interval_s = 3600  # so that a slow host catches up
        saved = {path.name for path in tmp_path.glob("saved/*.backup")}
        monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", SECRET)
        wait_until_sync(lambda: saved <= objects_in("late").keys(), WAIT_S)
        wait_until_sync(lambda: not replica.status().problems, WAIT_S)
        wait_until_sync(lambda: began_s <= last_upload_s(replica) <= time.time(), WAIT_S)


def test_a_restart_uploads_the_latest_backup(seaweedfs, tmp_path):
    with member(tmp_path, None):
        wait_until_sync(lambda: [*tmp_path.glob("saved/*.backup")], WAIT_S)
    (file,) = tmp_path.glob("saved/*")
    with member(tmp_path, "s3://bucket/restart"):
        wait_until_sync(lambda: [*objects_in("restart")] == [file.name], WAIT_S)


def test_a_restart_is_no_upload(seaweedfs, tmp_path, monkeypatch):
    with member(tmp_path, "s3://bucket/once") as replica:
        wait_until_sync(lambda: last_upload_s(replica) > 0, WAIT_S)
        uploaded_s = last_upload_s(replica)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "dummy-reader")
    with member(tmp_path, "s3://bucket/once") as replica:
        wait_until_sync(lambda: last_upload_s(replica) > 0, WAIT_S)
        assert uploaded_s - WAIT_S < last_upload_s(replica) <= uploaded_s


def test_a_bucket_in_the_endpoint_is_named_with_the_real_folder(
    seaweedfs, tmp_path, monkeypatch, caplog
):
    def error_of(url):
        with pytest.raises(StorageError) as raised:
            check_release([Map()], url)
        return str(raised.value)

    with monkeypatch.context() as patch:
        patch.setenv("AWS_ENDPOINT", f"http://127.0.0.1:{S3_PORT}/bucket")
        with member(tmp_path, "s3://bucket/twice"):
            wait_until_sync(lambda: "AWS_ENDPOINT ends with the bucket" in caplog.text, WAIT_S)
        (file,) = tmp_path.glob("saved/*")
        assert check_release([Map()], f"s3://bucket/twice/{file.name}") == []
        folder = re.search(r"Remove that name.* are in (\S+)", error_of("s3://bucket/twice"))[1]
        patch.setenv("AWS_ENDPOINT_URL_S3", ENVIRONMENT["AWS_ENDPOINT"])  # it takes precedence
        assert "these are the newest" in error_of(folder)
        patch.delenv("AWS_ENDPOINT_URL_S3")
        patch.setenv("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "true")  # obstore then appends nothing
        assert "Remove that name" not in error_of("s3://bucket/twice")
    assert check_release([Map()], error_of(folder).splitlines()[-1]) == []


@pytest.fixture(scope="module")
def allow(isolation, tmp_path_factory):
    """A server with Amazon's policies. Yields a function that sets the rights of "dummy-user"."""
    home = tmp_path_factory.mktemp("minio")
    variables = os.environ | {
        "MINIO_ROOT_USER": KEY,
        "MINIO_ROOT_PASSWORD": SECRET,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
        "MC_HOST_store": f"http://{KEY}:{SECRET}@{MINIO}",
    }

    def mc(line, check=True):
        command = [require_minio("mc"), f"--config-dir={home}/mc", *line.split()]
        options = {"cwd": home, "env": variables, "timeout": WAIT_S, "capture_output": True}
        return subprocess.run(command, check=check, **options).returncode == 0

    def set_rights(rights):
        statements = [
            {"Effect": "Allow", "Action": [right], "Resource": [f"arn:aws:s3:::{bucket}{folder}"]}
            for right in rights
            for bucket in ("bucket", "locked")
            for folder in ["" if right == "s3:ListBucket" else "/shop/*"]
        ]
        (home / "policy").write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
        mc("admin policy create store policy policy")

    command = [require_minio(), "server", "--quiet", f"--address={MINIO}", home / "data"]
    with subprocess.Popen(command, cwd=home, env=variables) as server:
        try:
            wait_until_sync(lambda: mc("mb store/bucket", check=False), 2 * WAIT_S)
            mc("mb --with-lock store/locked")
            mc("retention set --default compliance 1d store/locked")
            set_rights(["s3:ListBucket"])
            mc(f"admin user add store dummy-user {SECRET}")
            mc("admin policy attach store policy --user dummy-user")
            yield set_rights
        finally:
            server.kill()


def test_the_rights_in_the_manual_are_sufficient_and_necessary(allow, tmp_path, monkeypatch):
    page = sections()["BACKUP.md#backups-in-object-storage"]
    writing, reading = (
        set(re.findall(r"s3:[A-Z]\w+", re.search(rf"(?m)^\| {purpose} .*", page)[0]))
        for purpose in ("upload", "restore")
    )
    monkeypatch.setenv("AWS_ENDPOINT", f"http://{MINIO}")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "dummy-user")
    content = secrets.token_bytes(PART_BYTES + 1)
    (tmp_path / "large").write_bytes(content)

    def upload(name, folder="s3://bucket/shop"):
        with (tmp_path / "large").open("rb") as file:
            return Location.parse(folder).upload(file, name)

    def download(url):
        with (tmp_path / "copy").open("w+b") as file:
            Location.parse(url).download(file)
            return file.read()

    def error_of(function, *arguments):
        with pytest.raises(StorageError) as raised:
            function(*arguments)
        return str(raised.value)

    def error_of_failed_part():
        with monkeypatch.context() as patch, relay_without_parts(9007, MINIO):
            patch.setattr("consensus.backup.objects.location._RETRIES", {"max_retries": 0})
            patch.setenv("AWS_ENDPOINT", "http://127.0.0.1:9007")
            return error_of(upload, "failed.backup")

    allow(writing)
    uploaded_s = upload("a.backup")
    assert upload("a.backup") <= uploaded_s, "the second call finds the object"
    upload("a.backup", "s3://locked/shop")
    assert "AccessDenied" in error_of(upload, "a.backup", "s3://bucket/other")
    assert "503 Service Unavailable" in error_of_failed_part()
    assert len(writing) == 3
    allow(writing - {"s3:PutObject"})
    assert "AccessDenied" in error_of(upload, "b.backup")
    allow(writing - {"s3:GetObject"})
    assert upload("a.backup") > uploaded_s, "each restart would send the file again"
    allow(writing - {"s3:AbortMultipartUpload"})
    assert "allow the key to abort uploads" in error_of_failed_part()

    allow(reading)
    assert download(error_of(download, "s3://bucket/shop").splitlines()[-1]) == content
    assert len(reading) == 2
    allow(reading - {"s3:ListBucket"})
    assert "AccessDenied" in error_of(download, "s3://bucket/shop")
    allow(reading - {"s3:GetObject"})
    assert "may not read" in error_of(download, "s3://bucket/shop/a.backup")


@pytest.mark.parametrize("url", [S3, AZ])
def test_a_large_file_is_copied_in_parts_and_only_once(
    url, seaweedfs, request, tmp_path, monkeypatch
):
    monkeypatch.setattr("consensus.backup.objects.location.PARTS_MAX", 2)
    for name in "is_unsupported", "is_rejection":
        monkeypatch.setattr(f"consensus.backup.objects.location.{name}", lambda _: False)
    if url == AZ:
        set_variables(monkeypatch, request.getfixturevalue("azurite"))
    content = secrets.token_bytes(2 * PART_BYTES + 1)
    for data in content, bytes(len(content)):
        (tmp_path / "large").write_bytes(data)
        with (tmp_path / "large").open("rb") as file:
            Location.parse(url).upload(file, "large")
    with (tmp_path / "copy").open("w+b") as file:
        Location.parse(f"{url}/large").download(file)
        assert file.read() == content
    if url == S3:  # the tag ends with the number of parts
        assert objects_in("")["large"]["e_tag"].strip('"').endswith("-2")


def test_a_database_is_served_and_exported_from_a_url(seaweedfs, tmp_path):
    url, query = "s3://bucket/sql/notes.backup", "SELECT text FROM notes"
    (tmp_path / "notes.sql").write_text("CREATE TABLE notes AS SELECT 'tea' AS text;")
    import_database(tmp_path / "notes.sql", tmp_path / "backup")
    with (tmp_path / "backup").open("rb") as file:
        Location.parse("s3://bucket/sql").upload(file, "notes.backup")

    export = sys.executable, "-m", "statemachines.sqlite", "export", url, tmp_path / "notes.db"
    subprocess.run(export, check=True, timeout=2 * WAIT_S)
    with contextlib.closing(sqlite3.connect(tmp_path / "notes.db")) as exported:
        assert exported.execute(query).fetchall() == [("tea",)]

    serve = "serve", "statemachines:Database", "--restore", url, f"--listen-client-urls={CLIENT}"
    with subprocess.Popen([f"{sys.prefix}/bin/raftyard", *serve], cwd=tmp_path) as process:
        try:
            with SyncClient(CLIENT) as client:
                rows = proxy(client, Database, timeout_s=2 * WAIT_S).query(query)
            assert rows == [("tea",)]
        finally:
            process.kill()


def test_a_group_is_restored_from_the_bucket_alone(seaweedfs, faulty, drill, tmp_path, monkeypatch):
    release, folder, saved = drill.release(), "s3://bucket/shop", tmp_path / "saved"
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "dummy-folder")
    drill.found(release)
    assert "a folder without backups" in drill.invoke("backup", "verify", folder).output
    drill.stop_load()
    drill.group.restart("a", backup_directory=saved, backup_upload=folder)
    drill.until(lambda: len(objects_in("shop")) == 1)
    drill.add()
    drill.group.restart("b", backup_directory=saved, backup_upload=folder)
    drill.until(lambda: len(objects_in("shop")) == 2)
    drill.group.stop(crash=True)
    shutil.rmtree(saved)

    def index_of(url):
        output = drill.invoke("backup", "verify", url).output
        return int(re.search(rf"verified {url} \(index (\d+)", output)[1])

    listing = drill.invoke("backup", "verify", folder)
    assert listing.exit_code == 1
    url = max(re.findall(r"^s3://\S+", listing.output, re.MULTILINE), key=index_of)
    drill.group.restore(url)  # it deletes the data directories
    drill.ends_well()

    machine, directory = f"{release.__name__}:Shop", drill.group.replicas["a"].directory
    founders = f"--initial-cluster=n=http://{MEMBER}"
    for command in (
        ("backup", "show", url),
        ("backup", "scrub", url, tmp_path / "scrubbed", "--machine", machine),
        ("backup", "restore", url, "--name=n", founders, "--data-dir", tmp_path / "n"),
        ("state", "--data-dir", directory, "--machine", machine, "--from-backup", url),
        ("check", machine, "--against", url),
    ):
        result = drill.invoke(*command)
        assert result.exit_code == 0, result.output
    assert check_release([release.Shop()], url) == []
    Replica.create(tmp_path / "created", MEMBER, restore=url)
    assert "it does not exist" in drill.invoke("backup", "verify", f"{url}2").output
    assert "AccessDenied" in drill.invoke("backup", "verify", "s3://bucket/other").output
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
    assert "these are the newest" in drill.invoke("backup", "verify", "s3://bucket").output
    other = Replica("a", {"a": MEMBER}, tmp_path / "other", restore=url)
    other.replicate(Map())
    with pytest.raises(IncompatibleProgram, match="has a machine 'Shop'"):
        other.start()

    monkeypatch.setenv("AWS_ENDPOINT", FAULTY)
    drill.restart("a")
    assert not any("/shop/" in it for it in faulty.requests)
