"""Creates certificates for 127.0.0.1 with openssl: ``NAME.crt`` and ``NAME.key``."""

from __future__ import annotations

import subprocess
from pathlib import Path


def create_certificates(directory: Path) -> None:
    """Create one CA for the store and one for Kubernetes, as kubeadm does."""
    _create(directory, "store-ca")
    _create(directory, "store", "store-ca")
    _create(directory, "store-client", "store-ca")
    _create(directory, "ca")
    _create(directory, "apiserver", "ca")
    _create(directory, "admin", "ca", organization="system:masters")
    _create(directory, "service-accounts", "ca")


def _create(directory: Path, name: str, authority: str = "", organization: str = "example") -> None:
    command = (
        "openssl req -x509 -nodes -days 30 -newkey ec -pkeyopt ec_paramgen_curve:P-256 "
        f"-subj /O={organization}/CN={name} -keyout {name}.key -out {name}.crt "
    )
    if authority:
        command += (
            f"-CA {authority}.crt -CAkey {authority}.key -addext subjectAltName=IP:127.0.0.1 "
            "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth"
        )
    else:
        command += "-addext keyUsage=keyCertSign"
    subprocess.run(command.split(), cwd=directory, capture_output=True, check=True)
