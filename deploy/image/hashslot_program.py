"""The image's `hashslot`. Performs I/O: the environment and the process's user.

`docker exec` runs commands as root. This program switches to the server's user first, so that `hashslot status` finds the
server, and `hashslot aof check --fix` leaves no file that the server cannot write.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from deploy import healthcheck
from deploy.image.modes import find_directory, find_option
from deploy.image.users import become, get_owner, leave_root
from deploy.image.variables import ContainerConfigError, describe_ignored_variables, warn
from hashslot.__main__ import run_command_line, start_process


def main() -> None:
    """Run the `hashslot` command line. Before it starts servers, name the variables that have no effect on them."""
    with start_process():
        arguments = sys.argv[1:]
        if os.geteuid() == 0:
            try:
                _become_server_user(arguments)
            except ContainerConfigError as error:
                sys.exit(f"hashslot: {error}")
        if arguments[:1] in (["up"], ["node"]):
            for warning in describe_ignored_variables(os.environ, [find_option(arguments, "requirepass") or ""]):
                warn(warning)
        run_command_line()


def _become_server_user(arguments: Sequence[str]) -> None:
    """Switch from root to the user that the entry point has chosen, or would choose for `hashslot` with `arguments`.

    Raises: ContainerConfigError if the process can neither change its user nor use the data.
    """
    record = Path(healthcheck.get_target_path())
    if record.exists() and (user := get_owner(record)).uid != 0:
        with suppress(OSError):  # `docker exec --user root` in a container without capabilities.
            become(user)
    elif healthcheck.read_recorded_target().get("check", "nothing") == "nothing":  # No server runs as root.
        leave_root(find_directory(arguments), arguments, os.environ)
