"""A node as the launcher sees it: a child process with an address and a directory. Performs I/O: process status."""

from __future__ import annotations

import shlex
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from hashslot.gossip.ids import Address
from hashslot.local.readiness import format_address
from hashslot.local.supervisor import SupervisedProcess
from hashslot.node.base.hidden_passwords import mask_passwords

LOG_FILE = "node.log"
SECRET_FILE = "launcher.secret"
"""The file in a cluster's directory with the password by which the launcher logs in, if it needs its own."""


class ChildNode(SupervisedProcess):
    """A node process that the launcher manages. `is_joining` marks a new node that must be added to an existing cluster."""

    def __init__(self, address: Address, directory: Path, id: str = "", is_joining: bool = False) -> None:
        """Describe a node that will listen on `address` and keep its files in `directory`. No process is started.

        `id` is its cluster node ID, or "" if unknown. `is_joining` marks a new node that must still be added to an
        existing cluster.
        """
        super().__init__(format_address(address), str(directory / LOG_FILE))
        self.address = address
        self.directory = directory
        self.id = id
        self.is_joining = is_joining
        self.is_removed = False
        """Whether the node has been stopped because it has left the cluster."""
        self.process: subprocess.Popen[bytes] | None = None
        """Set only if the node is a new interpreter and not a fork."""
        self.restart_at = 0.0

    def poll(self) -> int | None:
        """Return the process's exit status (the negated signal number if it was killed), or None while it is running."""
        return super().poll() if self.process is None else self.process.poll()

    def terminate(self) -> None:
        """Ask the node to shut down gracefully. On Windows every signal kills, so its standard input is closed instead."""
        if sys.platform == "win32" and self.process is not None and self.process.stdin is not None:
            self.process.stdin.close()
        else:
            super().terminate()

    def kill(self) -> None:
        """End the process at once. Does nothing if it has already exited."""
        if self.process is None:
            super().kill()
        else:
            self.process.kill()


def format_node_command(arguments: Sequence[str]) -> str:
    """Return the shell command that starts a node with `arguments`, with passwords masked."""
    return shlex.join(["hashslot", "node", *mask_passwords(arguments)])
