"""A node as the launcher sees it: a process of its own, with an address and a folder. I/O."""

from __future__ import annotations

import re
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path

from hashslot.cli.readiness import shown
from hashslot.cli.supervisor import Running
from hashslot.gossip.ids import Address

LOG = "node.log"
_PASSWORD_RULE = re.compile(r"(?<!\S)>\S+")
"""What gives a password to a user."""


class Child(Running):
    """joins: it is new in a cluster that runs already."""

    def __init__(self, address: Address, folder: Path, id: str = "", joins: bool = False) -> None:
        super().__init__(shown(address), str(folder / LOG))
        self.address = address
        self.folder = folder
        self.id = id
        self.joins = joins
        self.process: subprocess.Popen[bytes] | None = None
        """Where a system has no fork."""
        self.restart_at = 0.0

    def exit_code(self) -> int | None:
        return super().exit_code() if self.process is None else self.process.poll()


def by_hand(arguments: Sequence[str]) -> str:
    """The command that starts a node with these arguments. A password is not shown."""
    words = ["hashslot", "node", *arguments]
    for at, word in enumerate(words[:-1]):
        if word in ("--requirepass", "--masterauth", "--tls-key-file-pass"):
            words[at + 1] = "PASSWORD"
    return shlex.join(_PASSWORD_RULE.sub(">PASSWORD", word) for word in words)
