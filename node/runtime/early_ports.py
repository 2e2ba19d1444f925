"""Opens a node's client ports before most of its code is imported. Performs I/O: sockets and signals.

Redis listens within milliseconds, and scripts that were written for it connect soon after starting it. The kernel queues
their connections until the node serves, so that they get a late reply instead of "Connection refused".
"""

from __future__ import annotations

import os
import signal
from contextlib import suppress

from hashslot.node.net.sockets import ClientSockets, ListenError, listen_for_clients
from hashslot.node.settings.config import Config


def open_ports_early(config: Config) -> ClientSockets:
    """Listen on the TCP and TLS ports of `config`, and return the sockets for `run_node`.

    A port that is unavailable is left out. The node tries it again, and by then has a log in which to report the error.
    """
    sockets: ClientSockets = {}
    if config.daemonize:  # The command waits for the daemon, which may be a new process that needs the ports itself.
        return sockets
    # A program that sees the port open may send signals. The node has no data to save yet.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    if hasattr(signal, "SIGHUP"):
        signal.signal(signal.SIGHUP, signal.SIG_IGN)
    with suppress(ListenError):
        sockets["port"] = listen_for_clients(config, encrypted=False)
        sockets["tls-port"] = listen_for_clients(config, encrypted=True)
    return sockets
