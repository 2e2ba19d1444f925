"""A node that counts the Python functions which native code or the event loop calls. Run it with `python -m`.

SIGUSR2 writes the counts since the previous signal to a JSON file beside its log.
"""

import json
import os
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from tests.support.processes.polling import until
from tests.support.tools import ROOT

HANDLER_CODE = ("hashslot.node.commands.", "hashslot.node.types.", "hashslot.node.keyspace.database.Database.scan_matching")
"""Not counted: the adapter calls handlers on the fast path, and they call the types or, for SCAN, the database."""


def spawn_profiled(_kind: str, options: Sequence[str], log_path: Path) -> subprocess.Popen[bytes]:
    """Start a profiled hashslot node. A `Spawn`."""
    command = [sys.executable, "-m", __name__, str(log_path.with_suffix(".json")), "node", *options]
    with log_path.open("wb") as log:
        return subprocess.Popen(command, cwd=ROOT, stdout=log, stderr=subprocess.STDOUT)


def take_entries(server) -> dict[str, int]:
    """Return the calls by function since the last call, for the `ServerProcess` of a profiled node."""
    path = server.log_path.with_suffix(".json")
    path.unlink(missing_ok=True)
    server.kill(signal.SIGUSR2)
    until(path.exists, "the counts", interval_s=0.002)
    return json.loads(path.read_text())


def _main() -> None:
    from hashslot.__main__ import main

    path, counts, depth = Path(sys.argv.pop(1)), Counter(), 0

    def profile(frame, event, _argument):
        nonlocal depth
        if event == "call":
            name = frame.f_code.co_qualname
            counts[name] += not depth and not f"{frame.f_globals['__name__']}.{name}".startswith(HANDLER_CODE)
            depth += 1
        elif event == "return":
            depth = max(0, depth - 1)

    def report(*_):
        sys.setprofile(None)
        path.with_suffix(".new").write_text(json.dumps(dict((+counts).most_common())))
        counts.clear()
        sys.setprofile(profile)
        os.replace(path.with_suffix(".new"), path)

    signal.signal(signal.SIGUSR2, report)
    main()


if __name__ == "__main__":
    _main()
