"""The time and peak memory of `hashslot cluster backup` and `restore`, beside `redis-cli --pipe` with the same keys.

    python -m tests.bench.backups [--keys 1000000] [--server hashslot] [--list-mib 0]

The keys are strings of 32 bytes on a standalone server, because `--pipe` cannot load a cluster. CPU time and memory are
those of the client process alone. With --list-mib, the data also has one list of that size.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from hashslot.node.protocol.resp import encode_request
from tests.bench.tables import ResultTable
from tests.support.processes.servers import start

_CLUSTER_COMMAND = [sys.executable, "-m", "hashslot", "cluster"]
_REPORT_USAGE = (
    "import os, sys; _, status, usage = os.wait4(os.spawnvp(os.P_NOWAIT, sys.argv[1], sys.argv[1:]), 0); "
    "print(usage.ru_utime + usage.ru_stime, usage.ru_maxrss); sys.exit(bool(status))"
)
"""A child's peak memory starts at its parent's size, so a small interpreter starts the measured process."""


def write_requests(path: Path, keys: int, list_mib: int) -> None:
    """Write the requests that create the data to `path`."""
    with path.open("wb") as file:
        for number in range(keys):
            file.write(encode_request([b"SET", b"key:%d" % number, os.urandom(32)]))
        for _ in range(list_mib):
            file.write(encode_request([b"RPUSH", b"list", *[os.urandom(1024) for _ in range(1024)]]))


def measure_command(name: str, command: list[str], input_path: Path | str = os.devnull) -> list[str]:
    """Run `command`, and return a row with its `name`, wall time, CPU time and peak memory."""
    began_s = time.perf_counter()
    with open(input_path, "rb") as file:
        output = subprocess.check_output([sys.executable, "-S", "-c", _REPORT_USAGE, *command], stdin=file)
    wall_s, (cpu_s, peak) = time.perf_counter() - began_s, map(float, output.split()[-2:])
    peak_mb = peak / 1e6 * (1 if sys.platform == "darwin" else 1024)
    return [f"`{name}`", f"{wall_s:.1f}", f"{cpu_s:.1f}", f"{peak_mb:.0f}"]


def measure(server: str, keys: int, list_mib: int) -> ResultTable:
    """Load a server with `keys` strings and a list of `list_mib`, back it up, and restore the backup into another."""
    title = f"{keys:,} keys" + (f" and a list of {list_mib} MiB" if list_mib else "")
    table = ResultTable(title, ["", "elapsed, s", "CPU time, s", "peak memory, MB"])
    with tempfile.TemporaryDirectory() as directory:
        requests, backup = Path(directory, "requests"), f"{directory}/backup"
        write_requests(requests, keys, list_mib)
        with start(server, directory, "--repl-diskless-sync-delay", "0") as source:
            table.rows.append(measure_command("redis-cli --pipe", ["redis-cli", "-p", str(source.port), "--pipe"], requests))
            table.rows.append(measure_command("backup", [*_CLUSTER_COMMAND, "backup", source.address, backup]))
            expected = source.client.dbsize(), source.client.llen("list")
        with start(server, directory) as target:
            table.rows.append(measure_command("restore", [*_CLUSTER_COMMAND, "restore", target.address, backup, "--yes"]))
            assert (target.client.dbsize(), target.client.llen("list")) == expected
    return table


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--server", default="hashslot", choices=("hashslot", "redis", "redis8", "valkey"))
    parser.add_argument("--list-mib", type=int, default=0)
    options = parser.parse_args()
    print(measure(options.server, options.keys, options.list_mib).to_markdown())


if __name__ == "__main__":
    main()
