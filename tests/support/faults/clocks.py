"""The wall clock of nodes that run as processes. Stepping it requires Linux and a C compiler."""

import struct
import subprocess
import time
from pathlib import Path

from tests.support.processes.polling import until
from tests.support.processes.servers import HASHSLOT_NODE_COMMAND, ServerProgram
from tests.support.tools import ROOT


class SteppedClock:
    """The clock of the nodes that `spawn` starts. Its files are in `directory`."""

    def __init__(self, directory: Path) -> None:
        library, self._path = directory / "clock_offset.so", directory / "clock_offset"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("clock_offset.c")], check=True)
        self._path.write_bytes(bytes(8))
        variables = f"LD_PRELOAD={library}", f"CLOCK_OFFSET_FILE={self._path}"
        self.spawn = ServerProgram("hashslot", ("env", *variables, *HASHSLOT_NODE_COMMAND), ROOT).spawn

    def set_offset(self, offset_s: int) -> None:
        """Make the clock `offset_s` ahead of the machine's."""
        with self._path.open("r+b") as file:
            file.write(struct.pack("q", offset_s))


def pass_second() -> str:
    """Wait for the next whole second, and return it in the form of `--until`."""
    second = int(time.time()) + 1
    until(lambda: time.time() > second + 0.01, "the next second")
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(second))
