"""Prepares the TLS contexts of a member at its start."""

from __future__ import annotations

from collections.abc import Sequence

from consensus.runtime.logs import get_logger
from consensus.runtime.net.sockets import UNSPECIFIED
from consensus.runtime.security.certificates import Certificates
from consensus.transport.dialling import socket_host
from kvstore.flags.urls import Url, parse_url
from kvstore.http2.listener import ALPN_PROTOCOLS
from kvstore.server.config import ServerConfig

log = get_logger(__name__)


def load_certificates(config: ServerConfig) -> Certificates:
    """Create self-signed certificates, load all, and warn of those that others will refuse."""
    clients = [parse_url(text, "advertise-client-urls") for text in config.advertise_client_urls]
    domain = (config.peer_client_tls or config.peer_tls).server_name
    problems = []
    self_signed = []
    for port, files, listen, advertised in (
        ("client", config.client_tls, (*config.client_urls, *config.http_urls), clients),
        ("peer", config.peer_tls, config.peer_urls, config.initial_cluster[config.name]),
    ):
        if files.cert is None or files.key is None:
            continue
        from kvstore.server.tls.own import certificate_problem, ensure_self_signed

        if port in config.self_signed:
            hosts = _hosts([*advertised, *listen]) or ["localhost"]
            ensure_self_signed(files.cert, files.key, hosts, config.self_signed_years)
            self_signed.append(files.cert)
        elif port == "peer" and domain:
            reason = "without --peer-trusted-ca-file, peers expect the --discovery-srv domain"
            if problem := certificate_problem(files.cert, [domain], reason):
                problems.append(f"{files.cert_flag}: {problem}")
        elif problem := certificate_problem(files.cert, _hosts(advertised)):
            problems.append(f"{files.cert_flag}: {problem}")
    certificates = Certificates(
        peers=config.peer_tls,
        peers_out=config.peer_client_tls,
        clients=config.client_tls,
        client_protocols=ALPN_PROTOCOLS,
        unverified=self_signed,
    )
    for problem in problems:  # only now: a file that cannot be loaded has an error instead
        log.warning(problem)
    return certificates


def _hosts(urls: Sequence[Url]) -> list[str]:
    hosts = (socket_host(url.address) if url.is_unix else url.host for url in urls if url.secure)
    return [host for host in dict.fromkeys(hosts) if host not in UNSPECIFIED]
