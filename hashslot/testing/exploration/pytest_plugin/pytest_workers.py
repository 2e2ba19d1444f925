"""What the workers of pytest-xdist share while they spend a budget. Performs I/O: a temporary directory.

xdist has no channel between workers, and an interrupted controller receives nothing more from them. So they use files.
"""

import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path

from hashslot.testing.exploration.pytest_plugin.pytest_budget import BudgetResult
from hashslot.testing.exploration.schedule import LineFault


class WorkerDirectory:
    """The directory of one session, as one process uses it. An interrupted controller removes it early."""

    def __init__(self, path: str) -> None:
        """Use the directory `path` to share claimed faults and results between pytest-xdist workers."""
        self.path = Path(path)
        self._claimed: set[LineFault] = set()

    def claim(self, combination: LineFault) -> bool:
        """Reserve `combination`, a fault at one source line, for this xdist worker. Return False if another has it."""
        with suppress(FileExistsError, FileNotFoundError):
            (self.path / hashlib.sha256(repr(combination).encode()).hexdigest()).touch(exist_ok=False)
            self._claimed.add(combination)
        return combination in self._claimed

    def write_result(self, result: BudgetResult) -> None:
        """Write `result` atomically to this pytest-xdist worker's file in the shared directory."""
        file = self.path / f"{os.getpid()}.new"
        with suppress(FileNotFoundError):
            file.write_text(json.dumps(result), encoding="utf-8")
            file.replace(file.with_suffix(".json"))

    def read_results(self) -> list[BudgetResult]:
        """Return the latest result of each worker."""
        return [json.loads(file.read_bytes()) for file in sorted(self.path.glob("*.json"))]
