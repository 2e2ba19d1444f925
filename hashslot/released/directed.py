"""Compatibility aliases for the names that moved to `hashslot.testing.launcher_process`."""

from hashslot.node.runtime.subprocesses import build_python_command
from hashslot.testing.__main__ import main
from hashslot.testing.launcher_process import PYTHON_ARGS, LauncherProcess, NotStarted

COMMAND = tuple(build_python_command(PYTHON_ARGS)[0])


class Process(LauncherProcess):
    """`LauncherProcess` with its former method names."""

    nodes = LauncherProcess.start_nodes
    order = LauncherProcess.send_command


__all__ = ["COMMAND", "NotStarted", "Process", "main"]

if __name__ == "__main__":
    main()
