"""Opens a node's client ports before most of its code is imported. Performs I/O: sockets and signals.

Redis listens within milliseconds, and scripts that were written for it connect soon after starting it. The kernel queues
their connections until the node serves, so that they get a late reply instead of "Connection refused".
"""

import os
import signal
from contextlib import suppress

from hashslot.node.net.transport.sockets import ClientSockets, ListenError, listen_for_clients
from hashslot.node.settings.config import Config


def open_ports_early(config: Config) -> ClientSockets | None:
    """Listen on the TCP and TLS ports of `config`, and return the sockets for `run_node`, or None for a daemon.

    A port that is unavailable is left out. The node tries it again, and by then has a log in which to report the error.
    """
    if config.daemonize:  # The command waits for the daemon, which may be a new process that needs the ports itself.
        return None
    # A program that sees the port open may send signals. The node has no data to save yet.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    if hasattr(signal, "SIGHUP"):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    sockets: ClientSockets = {}
    with suppress(ListenError):
        open_missing_ports(config, sockets)
    return sockets


def open_missing_ports(config: Config, sockets: ClientSockets) -> None:
    """Listen on the client ports of `config` that `sockets` lack, and add them there.

    Raises: ListenError if one is unavailable.
    """
    for name in ("port", "tls-port"):
        if name not in sockets:
            sockets[name] = listen_for_clients(config, encrypted=name == "tls-port")
