"""Shows the progress of `--hashslot-explore-update` in whole lines, which suit a CI log too. Performs I/O: the terminal."""

import sys
from typing import Any

from hashslot.node.net.clock import ticks_ns

_INTERVAL_NS = 10 * 10**9


class UpdateProgress:
    """Counts the runs of one pytest process."""

    def __init__(self, config: Any, file_name: str) -> None:
        """Prepare to report on the update of the file `file_name`, in the session of `config`."""
        self._config = config
        self._file_name = file_name
        self._runs = 0
        self._shown_ns: int | None = None

    def count_run(self, runs_left: int | None = None) -> None:
        """Count a run that begins, and print a line for the first one, and then every ten seconds."""
        self._runs += 1
        if self._shown_ns is not None and ticks_ns() - self._shown_ns < _INTERVAL_NS:
            return
        self._shown_ns = ticks_ns()
        left = "" if runs_left is None else f", and at least {runs_left} to go"
        line = f"Updating {self._file_name}: run {self._runs}{left}. Ctrl-C keeps the findings so far."
        if hasattr(self._config, "workerinput"):  # pytest-xdist discards a worker's standard output.
            print(f"\n[{self._config.workerinput['workerid']}] {line}", file=sys.stderr, flush=True)
        elif self._config.pluginmanager.has_plugin("terminalreporter"):
            writer = self._config.get_terminal_writer()
            if writer.width_of_current_line:
                writer.line()
            writer.line(line)
            writer.flush()
