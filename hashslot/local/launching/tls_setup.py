"""TLS settings for the nodes and clients of `hashslot up --tls`. Performs I/O: certificate files and name lookups."""

import os
import socket
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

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
        "tls-cert-file": str(tls_dir / "node.crt"),
        "tls-key-file": str(tls_dir / "node.key"),
        "tls-ca-cert-file": str(tls_dir / "ca.crt"),
        "tls-auth-clients": "no",
        **dict.fromkeys(_REPLACED_SETTINGS, ""),
    }


def ensure_cluster_certificates(directory: Path, bind: str, config: Config) -> None:
    """Make sure that the cluster in `directory` has a certificate for `bind`, loopback and the addresses it announces.

    Raises: LaunchError if the certificates cannot be created.
    """
    from hashslot.local.launching.certificates import ensure_certificates

    ensure_certificates(directory / TLS_DIR, _list_hosts(bind, config))


def is_renewal_due(directory: Path, bind: str, config: Config) -> bool:
    """Return whether nodes with `config` use the generated certificate, and it expires soon or lacks one of their hosts."""
    from hashslot.local.launching.certificates import is_node_certificate_due

    tls_dir = directory / TLS_DIR
    return config.tls_cert_file == str(tls_dir / "node.crt") and is_node_certificate_due(tls_dir, _list_hosts(bind, config))


def _list_hosts(bind: str, config: Config) -> list[str]:
    """Return the names and addresses at which clients may reach nodes that have `config` and listen on `bind`."""
    announced = (config.cluster_announce_client_ipv4, config.cluster_announce_client_ipv6, config.cluster_announce_hostname)
    hosts = [*filter(None, announced), "localhost", "127.0.0.1", "::1", bind]
    if bind in _WILDCARD_ADDRESSES:
        hosts[-1] = socket.gethostname()
        with suppress(OSError):
            hosts += socket.gethostbyname_ex(hosts[-1])[2]
    return hosts


def build_client_options(config: Config) -> TlsOptions | None:
    """Return the TLS options with which the tools connect to nodes with `config`, or None if they do not use TLS.

    The tools connect as the nodes do to each other: with the same authorities and certificate, and to any host name.
    """
    if not config.tls_cluster:
        return None
    from hashslot.client.options import TlsOptions  # Imported late, because they delay a start without TLS.
    from hashslot.node.net.transport.tls import get_outbound_identity

    identity = get_outbound_identity(config)
    files = {}
    if config.tls_ca_cert_file:
        files["cacert"] = config.tls_ca_cert_file
    if not files or os.path.isdir(config.tls_ca_cert_dir):  # Beside a file, a node tolerates a missing directory.
        files["cacertdir"] = config.tls_ca_cert_dir
    if config.tls_auth_clients == "yes":
        files |= {"cert": config.get(identity.cert_setting), "key": config.get(identity.key_setting)}
    return TlsOptions(files, "authority", identity.key_password)


def get_client_files(config: Config) -> dict[str, str]:
    """Return the TLS files that a client needs for nodes with `config`, keyed by redis-cli option name.
    Empty without TLS.
    """
    options = build_client_options(config)
    return {} if options is None else dict(options.files)


def get_client_key_password(config: Config) -> str:
    """Return the password of the key among `get_client_files`, or "" if it has none."""
    options = build_client_options(config)
    return "" if options is None else options.key_password or ""


def create_client_context(config: Config) -> ssl.SSLContext | None:
    """Return the TLS context for probing nodes with `config`, or None if they do not use TLS.

    Raises: OSError if a certificate or key cannot be loaded.
    """
    options = build_client_options(config)
    return None if options is None else options.context
