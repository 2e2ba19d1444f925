"""A node as the launcher sees it: a child process with an address and a directory. Performs I/O: process status."""

import os
from collections.abc import Sequence
from pathlib import Path

from hashslot.gossip.ids import Address
from hashslot.local.launching.readiness import format_address
from hashslot.local.supervisor import NodeProgram, SupervisedProcess
from hashslot.node.base.hidden_passwords import mask_passwords
from hashslot.node.base.subprocesses import build_node_command
from hashslot.node.text.terminal import format_command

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
        self.initial_address = address
        self.directory = directory
        self.id = id
        self.is_joining = is_joining
        self.is_removed = False
        """Whether the node has been stopped because it has left the cluster."""
        self.is_lost = False
        """Whether its files are gone. Invariant: only `ClusterStartup` starts such a node, to protect its shard."""
        self.is_left_running = False
        """Whether a process that this one has not started was using the node's directory."""
        self.is_adopted = False
        """Whether `pid` was taken from that process."""
        self.restart_at = 0.0

    def set_address(self, address: Address) -> None:
        """Make the node listen on `address` from its next start on."""
        self.address = address
        self.name = format_address(address)


def format_node_command(arguments: Sequence[str]) -> str:
    """Return the shell command that starts a node with `arguments`, with passwords masked."""
    return format_command("hashslot", "node", *mask_passwords(arguments))


def build_node_program(arguments: Sequence[str]) -> NodeProgram:
    """Return how to run this installation's `hashslot node` with `arguments`, such that it ends with its standard input."""
    from hashslot.node.runtime.process import EXIT_ON_STDIN_EOF_VARIABLE  # Imported late, because it loads a whole node.

    command, environment = build_node_command(arguments)
    variables = {name: value for name, value in environment.items() if os.environ.get(name) != value}
    # The launcher's own path may lead to another installation.
    return command, variables | {"PYTHONPATH": environment["PYTHONPATH"], EXIT_ON_STDIN_EOF_VARIABLE: "1"}
