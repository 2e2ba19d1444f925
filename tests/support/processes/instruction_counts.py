"""Count CPU instructions with valgrind, so that the results are the same on every machine.

A process started with `valgrind_command` measures with `InstructionCounter`. Performs I/O: files and the compiler.
"""

from __future__ import annotations

import ctypes
import re
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

_SOURCE = """
#include <valgrind/callgrind.h>
void begin(void) { CALLGRIND_START_INSTRUMENTATION; }
void zero(void) { CALLGRIND_ZERO_STATS; }
void dump(void) { CALLGRIND_DUMP_STATS; }
"""
_TOTAL = re.compile(rb"^(?:summary|totals): (\d+)", re.MULTILINE)


def valgrind_command(program: list[str], directory: Path) -> list[str]:
    """Return the command line that runs `program` under callgrind. Pass the same `directory` to its `InstructionCounter`."""
    tool = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no"]
    return [*tool, f"--callgrind-out-file={directory}/counted", *program]


class InstructionCounter:
    """Counts instructions in this process. Creating one slows the process down about fifty times."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        with tempfile.TemporaryDirectory() as built:
            source, library = Path(built, "count.c"), Path(built, "count.so")
            source.write_text(_SOURCE)
            subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", library, source], check=True)
            self._valgrind = ctypes.PyDLL(str(library))
        self._valgrind.begin()

    def count(self, action: Callable[[], object]) -> int:
        """Return the number of instructions that `action` takes."""
        zero, dump = self._valgrind.zero, self._valgrind.dump
        zero()
        action()
        dump()
        [written] = self._directory.glob("counted.*")
        found = _TOTAL.search(written.read_bytes())
        assert found is not None
        written.unlink()
        return int(found.group(1))
