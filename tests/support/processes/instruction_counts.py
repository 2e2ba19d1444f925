"""Count CPU instructions with valgrind, so that the results are the same on every machine.

A process started with `valgrind_command` measures with `InstructionCounter`. Performs I/O: files and the compiler.
"""

import ctypes
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.tools import ROOT

_SOURCE = """
#include <valgrind/callgrind.h>
void begin(void) { CALLGRIND_START_INSTRUMENTATION; }
void zero(void) { CALLGRIND_ZERO_STATS; }
void dump(void) { CALLGRIND_DUMP_STATS; }
"""
_TOTAL = re.compile(rb"^(?:summary|totals): (\d+)", re.MULTILINE)


def valgrind_command(program: list[str], directory: Path) -> list[str]:
    """Return the command line that runs `program` under callgrind. Pass the same `directory` to `take_counts`."""
    tool = ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no"]
    return [*tool, f"--callgrind-out-file={directory}/counted", *program]


class InstructionCounter:
    """Counts instructions in this process. Creating one slows the process down about fifty times."""

    def __init__(self) -> None:
        with tempfile.TemporaryDirectory() as built:
            source, library = Path(built, "count.c"), Path(built, "count.so")
            source.write_text(_SOURCE)
            subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", library, source], check=True)
            self._valgrind = ctypes.PyDLL(str(library))
        self._valgrind.begin()
        self._renumbered = 0

    def count(self, action: Callable[[], object]) -> None:
        """Run `action`, and save the number of instructions that it takes for `take_counts`."""
        zero, dump = self._valgrind.zero, self._valgrind.dump
        zero()
        action()
        dump()

    def renumber_counts(self, directory: Path) -> None:
        """Keep the new counts in `directory` in order. Call this after each forked process, which numbers its own anew."""
        for path in sorted(directory.glob("counted.[0-9]*"), key=lambda path: int(path.suffix[1:])):
            self._renumbered += 1
            (directory / "kept").mkdir(exist_ok=True)
            path.rename(directory / "kept" / f"counted.{self._renumbered}")


def run_forked(action: Callable[[], int]) -> int:
    """Return the result of `action`, which runs in a copy of this process."""
    reader, writer = os.pipe()
    if not (pid := os.fork()):
        try:
            os.write(writer, b"%d" % action())
        except BaseException:
            traceback.print_exc()
        os.execv("/bin/true", ["true"])  # At an exit, valgrind would take the time to write a profile.
    os.close(writer)
    with open(reader, "rb") as pipe:
        result = int(pipe.read())
    os.waitpid(pid, 0)
    return result


def take_counts(directory: Path) -> list[int]:
    """Return the counts that a process has saved in `directory`, in their order, and delete them."""
    counts = []
    for path in sorted(directory.rglob("counted.*"), key=lambda path: int(path.suffix[1:])):
        found = _TOTAL.search(path.read_bytes())
        assert found is not None
        counts.append(int(found.group(1)))
        path.unlink()
    return counts


def count_instructions(engine: str, directory: Path, module: str, *args: object) -> tuple[Any, Iterator[int]]:
    """Run a module of `tests.support.processes` under valgrind, and return the JSON that it prints and its counts."""
    if shutil.which("valgrind") is None:
        text = "valgrind is missing: apt-get install valgrind"
        pytest.fail(text) if os.environ.get("CI") else pytest.skip(text)
    program = [sys.executable, "-m", f"tests.support.processes.{module}", *map(str, args)]
    environment = {**os.environ, "HASHSLOT_NATIVE": str(int(engine == "native")), "PYTHONHASHSEED": "1"}
    output = subprocess.run(
        valgrind_command(program, directory), cwd=ROOT, env=environment, check=True, stdout=subprocess.PIPE, text=True
    ).stdout
    return json.loads(output), iter(take_counts(directory))
