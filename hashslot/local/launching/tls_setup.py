"""TLS settings for the nodes and clients of `hashslot up --tls`. Performs I/O: certificate files and name lookups."""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.local.launching.certificates import CA_FILE, CERT_FILE, KEY_FILE, ensure_certificates, is_node_certificate_due

if TYPE_CHECKING:
    import ssl

    from hashslot.client.options import TlsOptions
    from hashslot.node.settings.config import Config

TLS_DIR = "tls"
"""The subdirectory of the cluster directory that holds the certificates."""
_WILDCARD_ADDRESSES = ("0.0.0.0", "*", "::", "::*")
_REPLACED_SETTINGS = (
    "tls-key-file-pass", "tls-client-cert-file", "tls-client-key-file", "tls-client-key-file-pass", "tls-ca-cert-dir",
    "tls-dh-params-file",
)  # fmt: skip
"""An included file may set these for its own certificates. The generated ones need none of them."""


def build_node_options(directory: Path) -> dict[str, str]:
    """Return the TLS settings that all nodes of the cluster in `directory` share. The ports are not included."""
    tls_dir = directory / TLS_DIR
    return {
        "tls-cluster": "yes",
        "tls-replication": "yes",
        "tls-cert-file": str(tls_dir / CERT_FILE),
        "tls-key-file": str(tls_dir / KEY_FILE),
        "tls-ca-cert-file": str(tls_dir / CA_FILE),
        "tls-auth-clients": "no",
        **dict.fromkeys(_REPLACED_SETTINGS, ""),
    }


def ensure_cluster_certificates(directory: Path, bind: str, config: Config) -> None:
    """Make sure that the cluster in `directory` has a certificate for `bind`, loopback and the addresses it announces.

    Raises: CertificateError if the certificates cannot be created.
    """
    ensure_certificates(directory / TLS_DIR, _list_hosts(bind, config))


def is_renewal_due(directory: Path, bind: str, config: Config) -> bool:
    """Return whether nodes with `config` use the generated certificate, and it expires soon or lacks one of their hosts.

    Raises: CertificateError if `openssl` is missing.
    """
    tls_dir = directory / TLS_DIR
    return config.tls_cert_file == str(tls_dir / CERT_FILE) and is_node_certificate_due(tls_dir, _list_hosts(bind, config))


def _list_hosts(bind: str, config: Config) -> list[str]:
    """Return the names and addresses at which clients may reach nodes that have `config` and listen on `bind`."""
    announced = (config.cluster_announce_client_ipv4, config.cluster_announce_client_ipv6, config.cluster_announce_hostname)
    hosts = [*filter(None, announced), "localhost", "127.0.0.1", "::1", bind]
    if bind in _WILDCARD_ADDRESSES:
        hosts[-1] = socket.gethostname()
        with suppress(OSError):
            hosts += socket.gethostbyname_ex(hosts[-1])[2]
    return hosts


def get_client_files(config: Config) -> dict[str, str]:
    """Return the TLS files that a client needs for nodes with `config`, keyed by redis-cli option name.
    Empty without TLS.
    """
    if not config.tls_cluster:
        return {}
    files = {"cacert": config.tls_ca_cert_file} if config.tls_ca_cert_file else {"cacertdir": config.tls_ca_cert_dir}
    if config.tls_auth_clients == "yes":
        files |= {"cert": config.tls_cert_file, "key": config.tls_key_file}
    return files


def build_client_options(config: Config) -> TlsOptions | None:
    """Return the TLS options with which the tools connect to nodes with `config`, or None if they do not use TLS."""
    from hashslot.client.options import TlsOptions  # Imported late, because it delays a start without TLS.

    files = get_client_files(config)
    return TlsOptions(files, "authority", config.tls_key_file_pass) if files else None


def create_client_context(config: Config) -> ssl.SSLContext | None:
    """Return the TLS context for probing nodes with `config`, or None if they do not use TLS.

    Raises: OSError if a certificate or key cannot be loaded.
    """
    files = get_client_files(config)
    return build_client_context(files, config.tls_key_file_pass) if files else None


def build_client_context(files: Mapping[str, str], key_password: str) -> ssl.SSLContext:
    """Return a TLS context with `files`, a result of `get_client_files`.

    Raises: OSError if a certificate or key cannot be loaded.
    """
    from hashslot.client.options import TlsOptions  # Imported late, because it delays a start without TLS.

    return TlsOptions(files, "authority", key_password).context  # The user's certificates may be for other host names.
