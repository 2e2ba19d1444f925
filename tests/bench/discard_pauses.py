"""The longest pause of a node that saves and deletes the keys of slots that another node has claimed.

    python -m tests.bench.discard_pauses [--cpu] [--only NAME]

One client sends a PING every two milliseconds, from before the claim until the keys are gone. With --cpu, a pause is the
CPU time that the node's main thread used during one PING (Linux only). The keys are then restored with the admin tool.
"""

from __future__ import annotations

import argparse
import json
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from redis.crc import key_slot

from tests.bench.migration_pauses import measure_longest_ping_ms
from tests.support.admin_tool import run
from tests.support.generators.large_values import LARGE_VALUES, send_lines
from tests.support.processes.cluster import ProcessCluster

COUNT = 1_000_000
_SLOT, _LAST_SLOT, _TIMEOUT_S = key_slot(b"b"), 16381, 300
CASES = {
    "one slot": (lambda: (f"SET {{b}}{n} value-{n}" for n in range(COUNT)), (_SLOT, _SLOT)),
    "many slots": (lambda: (f"SET {key} value" for key in _spread_keys()), (1, _LAST_SLOT)),
    "one hash": (lambda: LARGE_VALUES["hash"].create(COUNT), (_SLOT, _SLOT)),
}


def _spread_keys() -> list[str]:
    """Return `COUNT` keys of the slots that the case "many slots" takes."""
    return [key for key in (f"key:{n}" for n in range(COUNT + 1000)) if 0 < key_slot(key.encode()) <= _LAST_SLOT][:COUNT]


def measure(directory: Path, name: str, uses_cpu_time: bool) -> str:
    """Run the case `name` on a new cluster, and return a line with its results."""
    create, (first, last) = CASES[name]
    slots = [(0, _LAST_SLOT), (16382, 16382), (16383, 16383)]
    options = {"slots": slots, "timeout_ms": 15_000, "client_options": {"socket_timeout": _TIMEOUT_S}}
    with ProcessCluster(directory, ["hashslot"] * 3, **options) as nodes:
        loser, claimant, _ = nodes.servers
        send_lines(loser, create(), "{b}")
        count, stop = loser.client.dbsize(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            probe = pool.submit(measure_longest_ping_ms, loser, stop, uses_cpu_time)
            try:
                claim = claimant.client.pipeline(transaction=False)
                for request in (("DELSLOTSRANGE", first, last), ("ADDSLOTSRANGE", first, last), ("BUMPEPOCH",)):
                    claim.execute_command("CLUSTER", *request)
                claim.execute()
                loser.until(lambda: loser.execute("DISCARDED", "LIST"), "saving")
                began_s = time.perf_counter()
                loser.until(lambda: b'"saving"' not in loser.execute("DISCARDED", "LIST")[0], "done saving", _TIMEOUT_S)
                save_s = time.perf_counter() - began_s
                loser.execute("CLUSTER", "SETSLOT", last, "IMPORTING", nodes.ids[1])  # It waits for the deletion.
                time.sleep(1)  # A large value is freed afterwards.
            finally:
                stop.set()
        loser.execute("CLUSTER", "SETSLOT", last, "STABLE")
        size, began_s = json.loads(loser.execute("DISCARDED", "LIST")[0])["size"], time.perf_counter()
        run("restore-discarded", loser.address, "--yes", "--timeout", "60s")
        restore_s = time.perf_counter() - began_s
        assert claimant.client.dbsize() == count
    return (
        f"{name}: pause {probe.result():.1f} ms, saved {size / 1e6:.0f} MB in {save_s:.1f} s, restored in {restore_s:.1f} s"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cpu", action="store_true")
    parser.add_argument("--only", choices=CASES)
    options = parser.parse_args()
    for name in [options.only] if options.only else CASES:
        with tempfile.TemporaryDirectory() as directory:
            print(measure(Path(directory), name, options.cpu), flush=True)


if __name__ == "__main__":
    main()
