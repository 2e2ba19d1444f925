"""Logs a TLS client in by the name in its certificate."""

from typing import TYPE_CHECKING, Any

from hashslot.node.protocol.errors import CommandError
from hashslot.node.state.client import Client

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node


def authenticate_tls_client(node: Node, client: Client, transport: Any) -> bool:
    """Authenticate a TLS client as the first enabled user named in its certificate, if `tls-auth-clients-user` is set.

    Returns whether the client is authenticated, by this or any other means. If its user cannot log in yet, the connection is
    closed, so that the client tries again.
    """
    if client.tls and (field := node.config.tls_auth_clients_user) != "off":
        names = transport.get_extra_info("encryption").get_peer_names(field)
        try:
            if names and not any(node.users.authenticate_by_certificate(client, name) for name in names):
                node.users.log_certificate_failure(client, names[-1])
        except CommandError as error:
            transport.write(f"-{error.text}\r\n".encode())
            transport.close()
    return client.authenticated
