"""How many instructions the processor carries out: counted by valgrind, so that they are the same on every machine.

A process that `command` starts counts what `Counter` is told to. I/O.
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


def valgrind_command(program: list[str], folder: Path) -> list[str]:
    """How to start a program whose instructions can be counted: `folder` is what its `Counter` gets."""
    tool = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no"]
    return [*tool, f"--callgrind-out-file={folder}/counted", *program]


class InstructionCounter:
    """Counts instructions in this process. Programs run some fifty times slower from its start on."""

    def __init__(self, folder: Path) -> None:
        self._directory = folder
        with tempfile.TemporaryDirectory() as built:
            source, library = Path(built, "count.c"), Path(built, "count.so")
            source.write_text(_SOURCE)
            subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", library, source], check=True)
            self._valgrind = ctypes.PyDLL(str(library))
        self._valgrind.begin()

    def count(self, action: Callable[[], object]) -> int:
        """How many instructions this takes."""
        zero, dump = self._valgrind.zero, self._valgrind.dump
        zero()
        action()
        dump()
        [written] = self._directory.glob("counted.*")
        found = _TOTAL.search(written.read_bytes())
        assert found is not None
        written.unlink()
        return int(found.group(1))
