"""Compatibility aliases for the names that moved to `hashslot.testing.launcher_process`."""

from hashslot.testing.__main__ import main
from hashslot.testing.launcher_process import COMMAND, LauncherProcess, NotStarted


class Process(LauncherProcess):
    """`LauncherProcess` with its former method names."""

    nodes = LauncherProcess.start_nodes
    order = LauncherProcess.send_command


__all__ = ["COMMAND", "NotStarted", "Process", "main"]

if __name__ == "__main__":
    main()
