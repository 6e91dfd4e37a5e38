"""Finding the real programs that some tests run against: etcd, etcdctl, Go.

Where one cannot be had the test is skipped with the reason; in CI (``CI=true``) that is a failure.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path
from typing import NoReturn

import pytest

from consensus.launcher.ports import free_ports as free_ports

SETUP_BIN = Path(__file__).resolve().parent.parent / ".setup" / "bin"
"""Where ``tests/setup.sh`` puts programs that it builds."""
FURTHER_ETCD_RELEASES = os.environ.get("ETCD_RELEASES", "").split()
"""Releases besides 3.4 and 3.7, which ``tests/setup.sh`` builds with the same variable."""


def require_program(name: str) -> str:
    """Return the path of ``name``, or skip (in CI: fail) the calling test."""
    path = shutil.which(name) or shutil.which(name, path=str(SETUP_BIN))
    if path is None:
        unavailable(f"{name} is not installed; `make setup` tries to install it")
    return path


def require_etcd(name: str = "etcd", release: str = "3.7") -> str:
    """Return the path of ``etcd``, ``etcdctl`` or ``etcdutl`` of a release, or skip (CI: fail)."""
    if release == "3.4":  # Debian's packages; this release has no etcdutl
        return require_program(name)
    path = SETUP_BIN / f"etcd-{release}" / name
    if not path.exists():
        unavailable(f"{name} {release} is not installed; `make setup` tries to install it")
    return str(path)


def require_kubernetes() -> Path:
    """Return the directory of kube-apiserver and its sibling programs, or skip (in CI: fail)."""
    path = Path(shutil.which("kube-apiserver") or SETUP_BIN / "kubernetes/bin/kube-apiserver")
    if not path.exists():
        unavailable("Kubernetes is not installed; `make setup` tries to install it")
    return path.parent


def require_seaweedfs() -> str:
    """Return the path of SeaweedFS's program, or skip (in CI: fail)."""
    path = shutil.which("weed") or shutil.which("weed", path=SETUP_BIN / "seaweedfs/bin")
    return path or unavailable("SeaweedFS is not installed; `make setup` tries to install it")


def require_minio(name: str = "minio") -> str:
    """Return the path of MinIO's server or of its client ``mc``, or skip (in CI: fail)."""
    path = shutil.which(name, path=SETUP_BIN / "minio/bin")  # the mc on PATH is a file manager
    return path or unavailable("MinIO is not installed; `make setup` tries to install it")


def require_azurite() -> str:
    """Return the path of Azurite's blob server, or skip (in CI: fail)."""
    installed = SETUP_BIN / "azurite/node_modules/.bin"
    path = shutil.which("azurite-blob") or shutil.which("azurite-blob", path=installed)
    return path or unavailable("Azurite is not installed; `make setup` tries to install it")


def unavailable(reason: str) -> NoReturn:
    """Skip (in CI: fail) the calling test, because something real cannot be had here."""
    if os.environ.get("CI") == "true":
        pytest.fail(reason)
    pytest.skip(reason)
