"""`hashslot up --tls`: what its nodes are told, and how its clients connect. I/O."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.cli.certificates import CA_FILE, CERT_FILE, KEY_FILE, ensure_certificates
from hashslot.node.settings.config import Config

if TYPE_CHECKING:
    import ssl

TLS_DIR = "tls"
"""In the cluster's folder: its certificates."""
_WILDCARD_ADDRESSES = ("0.0.0.0", "*", "::", "::*")


def build_node_options(folder: Path) -> dict[str, str]:
    """Of each node, but for its port. folder: of the cluster."""
    place = folder / TLS_DIR
    return {
        "port": "0",
        "tls-cluster": "yes",
        "tls-replication": "yes",
        "tls-cert-file": str(place / CERT_FILE),
        "tls-key-file": str(place / KEY_FILE),
        "tls-ca-cert-file": str(place / CA_FILE),
        "tls-auth-clients": "no",
    }


def ensure_cluster_certificates(folder: Path, bind: str, config: Config) -> None:
    """Have certificates for nodes that listen on this address. config: says what clients are told. CertificateError."""
    told = (config.cluster_announce_client_ipv4, config.cluster_announce_client_ipv6, config.cluster_announce_hostname)
    hosts = [*filter(None, told), "localhost", "127.0.0.1", "::1", bind]
    if bind in _WILDCARD_ADDRESSES:
        hosts[-1] = socket.gethostname()
        with suppress(OSError):
            hosts += socket.gethostbyname_ex(hosts[-1])[2]
    ensure_certificates(folder / TLS_DIR, dict.fromkeys(hosts))


def get_client_files(config: Config) -> dict[str, str]:
    """Files that a client of nodes with these settings needs, by redis-cli's names for them; {} for a plain client."""
    if not config.tls_cluster:
        return {}
    needed = {"cacert": config.tls_ca_cert_file} if config.tls_ca_cert_file else {"cacertdir": config.tls_ca_cert_dir}
    if config.tls_auth_clients == "yes":
        needed |= {"cert": config.tls_cert_file, "key": config.tls_key_file}
    return needed


def create_client_context(config: Config) -> ssl.SSLContext | None:
    """With what the launcher asks nodes with these settings; None where they talk no TLS. OSError."""
    files = get_client_files(config)
    if not files:
        return None
    import ssl

    made = ssl.create_default_context(cafile=files.get("cacert"), capath=files.get("cacertdir"))
    made.check_hostname = False  # Certificates of the user's own may name other hosts.
    if "cert" in files:
        made.load_cert_chain(files["cert"], files["key"], lambda: config.tls_key_file_pass)
    return made
