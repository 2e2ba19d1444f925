"""A node as the launcher sees it: a process of its own, with an address and a folder. I/O."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path

from hashslot.cli.readiness import format_address
from hashslot.cli.supervisor import SupervisedProcess
from hashslot.gossip.ids import Address

LOG_FILE = "node.log"
_PASSWORD_RULE = re.compile(r"(?<!\S)>\S+")
"""What gives a password to a user."""


class ChildNode(SupervisedProcess):
    """joins: it is new in a cluster that runs already."""

    def __init__(self, address: Address, folder: Path, id: str = "", is_joining: bool = False) -> None:
        super().__init__(format_address(address), str(folder / LOG_FILE))
        self.address = address
        self.directory = folder
        self.id = id
        self.is_joining = is_joining
        self.process: subprocess.Popen[bytes] | None = None
        """Where a system has no fork."""
        self.restart_at = 0.0

    def poll(self) -> int | None:
        return super().poll() if self.process is None else self.process.poll()


def format_node_command(arguments: Sequence[str]) -> str:
    """The command that starts a node with these arguments. A password is not shown."""
    words = ["hashslot", "node", *arguments]
    for at, word in enumerate(words[:-1]):
        if word in ("--requirepass", "--masterauth", "--tls-key-file-pass"):
            words[at + 1] = "PASSWORD"
    return shlex.join(_PASSWORD_RULE.sub(">PASSWORD", word) for word in words)
