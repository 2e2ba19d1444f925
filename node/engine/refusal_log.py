"""Logs the requests that a target has refused, for pytest's summary. Performs I/O: files in `rehearse-dir`.

An application may swallow the error, and counters would not survive a reset or a killed node. Each process has a file of its
own, and logs only if the program that runs the nodes has created the directory.
"""

import os
import re
from collections import Counter
from contextlib import suppress
from pathlib import Path

from hashslot.node.engine.target_checks import explain_refusal, get_client_target
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client

DIRECTORY_NAME = "refusals"
_UNPRINTABLE = re.compile(r"[^ -~]")


def log_if_refused(config: Config, client: Client, args: Args, error: CommandError) -> None:
    """Log the command of the request `args`, if a restriction of the target of `client` has caused its `error`."""
    target = get_client_target(config, client)
    if target is None or not config.rehearse_dir or not (reason := explain_refusal(target, error)):
        return
    line = _UNPRINTABLE.sub("?", f"{args[0][:64].upper().decode(errors='replace')}: {reason}")
    with suppress(OSError), Path(config.rehearse_dir, DIRECTORY_NAME, str(os.getpid())).open("ab") as file:
        file.write(line.encode() + b"\n")


def count_refusals(directory: Path) -> Counter[str]:
    """Return how often the nodes have logged each command and reason in `directory`."""
    return Counter(line for file in directory.glob("*") for line in file.read_text(encoding="utf-8").splitlines())
