"""Report through the exit status whether the node in this container is usable (HEALTHCHECK, readiness probes).

A node is usable if it responds, its cluster state is `ok`, and, for a replica, its link to the primary is up. With
`--live` (liveness probes) any response is enough, because a restart helps neither a node that is loading nor one whose
cluster is down.

The script uses plain sockets so that a check costs one short interpreter start: importing a client library would use more
CPU than the idle node itself.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Mapping

TIMEOUT_S = 2.0


def find_own_port(environ: Mapping[str, str], hostname: str) -> int:
    """Return this container's port: HASHSLOT_PORT, else its entry in HASHSLOT_MEMBERS, else 7000."""
    if environ.get("HASHSLOT_PORT"):
        return int(environ["HASHSLOT_PORT"])
    for entry in environ.get("HASHSLOT_MEMBERS", "").replace(",", " ").split():
        host, _, port = entry.rpartition(":")
        if host.split(".")[0] == hostname.split(".")[0]:
            return int(port)
    return 7000


def find_problem(info: str) -> str:
    """Return why the node is not usable, or "" if it is. `info` is the result of `fetch_status`."""
    fields = dict(line.split(":", 1) for line in info.splitlines() if ":" in line)
    if "role" not in fields:
        return "no INFO"
    if fields.get("cluster_state", "ok") != "ok":
        return f"cluster_state is {fields['cluster_state']}"
    # INFO shows a replica as a primary until it knows its primary's address.
    if (fields["role"] == "slave" or " myself,slave" in info) and fields.get("master_link_status") != "up":
        return "the link to the primary is down"
    return ""


def connect(port: int, tls: bool) -> socket.socket:
    """Connect to the node on 127.0.0.1:`port`.

    Raises: OSError if the connection or the TLS handshake fails.
    """
    plain = socket.socket()  # Avoids create_connection(), which imports the codecs for host names.
    plain.settimeout(TIMEOUT_S)
    plain.connect(("127.0.0.1", port))
    if not tls:
        return plain
    import ssl

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # The local peer is the node itself.
    return context.wrap_socket(plain)


def fetch_status(port: int, password: str, tls: bool) -> str:
    """Return the raw replies, errors included, to CLUSTER INFO, CLUSTER NODES and INFO from the node on `port`.

    Raises: OSError if the node is unreachable.
    """
    commands = [["CLUSTER", "INFO"], ["CLUSTER", "NODES"], ["INFO", "replication"], ["QUIT"]]
    if password:
        commands.insert(0, ["AUTH", password])
    request = b"".join(
        b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(arg.encode()), arg.encode()) for arg in args)
        for args in commands
    )
    with connect(port, tls) as connection:
        connection.sendall(request)
        chunks = []
        while chunk := connection.recv(65_536):
            chunks.append(chunk)
    return b"".join(chunks).decode(errors="replace")


def main() -> None:
    """Exit with status 0 if the node is usable; otherwise print the reason and exit with status 1."""
    port = find_own_port(os.environ, socket.gethostname())
    try:
        status = fetch_status(port, os.environ.get("HASHSLOT_PASSWORD", ""), os.environ.get("HASHSLOT_TLS") == "yes")
        problem = "" if status and "--live" in sys.argv else find_problem(status)
    except OSError as error:
        problem = f"port {port}: {error}"
    if problem:
        print(problem)
        sys.exit(1)


if __name__ == "__main__":
    main()
