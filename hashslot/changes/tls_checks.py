"""Checks the certificates with which nodes are about to restart. Performs I/O: files and sockets.

A rollback cannot bring back files that have been overwritten, so a certificate is tried before any node gets it.
"""

import socket
import ssl
from collections.abc import Iterable

from hashslot.client.options import TlsOptions
from hashslot.local.errors import LaunchError
from hashslot.local.launching.children import ChildNode
from hashslot.local.launching.tls_setup import build_client_options
from hashslot.local.observer import describe_tls_rejection
from hashslot.node.net.transport.tls import TlsError, create_tls_contexts, handshake_in_memory
from hashslot.node.settings.config import Config

_NO_CHECK_TIME = 0x200000  # OpenSSL's X509_V_FLAG_NO_CHECK_TIME
_TIMEOUT_S = 10.0
_NEW_AUTHORITY = (
    "To change the authority, restart three times: with a tls-ca-cert-file that has both authorities, then with the new "
    "certificate, and then with only the new authority."
)


def list_tls_candidates(stored: Config, new: Config) -> list[TlsOptions | None]:
    """Return the ways to connect to nodes that are to get the `new` settings, beginning with the `stored` way.

    The others accept an expired certificate, but only one that the cluster's authority has signed.

    Raises: LaunchError if the files cannot be loaded.
    """
    candidates = [build_client_options(stored)]
    for settings in (new, stored):
        if (options := build_client_options(settings)) is not None and stored.tls_cluster:
            try:
                options.context.verify_flags |= _NO_CHECK_TIME
            except OSError as error:
                raise LaunchError(f"Cannot load the TLS files ({error}). Check their paths and contents.") from None
            candidates.append(options)
    return candidates


def check_certificates(settings: Config, peers: Iterable[ChildNode]) -> None:
    """Check that nodes with `settings` trust each other, the tools and the running `peers`, and are trusted by them.

    Raises: LaunchError otherwise.
    """
    try:
        contexts = create_tls_contexts(settings)
        handshake_in_memory(contexts.outbound, contexts.nodes, verifier_is_server=False)
    except TlsError as error:
        raise LaunchError(f"{error}.") from None
    except ssl.SSLError as error:
        cause = describe_tls_rejection(error) or error
        raise LaunchError(f"The nodes would not trust their own certificate ({cause}). {_NEW_AUTHORITY}") from None
    if (tools := build_client_options(settings)) is not None:
        try:
            handshake_in_memory(tools.context, contexts.clients, verifier_is_server=False)
        except OSError as error:
            raise LaunchError(
                f"`hashslot restart` could not connect to nodes with these TLS settings "
                f"({describe_tls_rejection(error) or error}). Use certificates and ciphers that Python's ssl module accepts."
            ) from None
    for peer in peers:
        try:
            plain = socket.create_connection((peer.address.ip, peer.address.bus_port), _TIMEOUT_S)
            with contexts.outbound.wrap_socket(plain) as connection:
                # In TLS 1.3, a client learns of its rejection only when it reads. A peer that accepts it reads the end.
                socket.socket.shutdown(connection, socket.SHUT_WR)
                connection.recv(1)
        except OSError as error:
            if cause := describe_tls_rejection(error):  # The health check reports any other fault of the bus.
                raise LaunchError(
                    f"{peer.name} and a node with the new TLS settings would not trust each other ({cause}). "
                    f"{_NEW_AUTHORITY} If you have overwritten the files, put the previous ones back."
                ) from None
