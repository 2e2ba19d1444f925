"""The longest pause of a node that saves and deletes the keys of slots that another node has claimed.

One client sends a PING every two milliseconds, from before the claim until the keys are gone.
The keys are then restored with the admin tool.
"""

import json
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from redis.crc import key_slot

from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.ping_probe import record_pings
from tests.support.admin_tool import run
from tests.support.generators.large_values import LARGE_VALUES, send_lines
from tests.support.processes.cluster import ProcessCluster

COUNT = 1_000_000
_SLOT, _LAST_SLOT, _TIMEOUT_S = key_slot(b"b"), 16381, 300
CASES = {
    "one slot": (lambda count: (f"SET {{b}}{n} value-{n}" for n in range(count)), (_SLOT, _SLOT)),
    "many slots": (lambda count: (f"SET {key} value" for key in _spread_keys(count)), (1, _LAST_SLOT)),
    "one hash": (lambda count: LARGE_VALUES["hash"].create(count), (_SLOT, _SLOT)),
}


def _spread_keys(count: int) -> list[str]:
    """Return `count` keys of the slots that the case "many slots" takes."""
    return [key for key in (f"key:{n}" for n in range(count + 1000)) if 0 < key_slot(key.encode()) <= _LAST_SLOT][:count]


def measure(directory: Path, name: str, count: int, uses_cpu_time: bool) -> PauseRow:
    """Run the case `name` with `count` keys or fields on a new cluster."""
    create, (first, last) = CASES[name]
    slots = [(0, _LAST_SLOT), (16382, 16382), (16383, 16383)]
    options = {"slots": slots, "timeout_ms": 15_000, "client_options": {"socket_timeout": _TIMEOUT_S}}
    with ProcessCluster(directory, ["hashslot"] * 3, **options) as nodes:
        loser, claimant, _ = nodes.servers
        send_lines(loser, create(count), "{b}")
        key_count = loser.client.dbsize()
        with record_pings(loser, uses_cpu_time=uses_cpu_time) as pings_ms:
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
        loser.execute("CLUSTER", "SETSLOT", last, "STABLE")
        size, began_s = json.loads(loser.execute("DISCARDED", "LIST")[0])["size"], time.perf_counter()
        run("restore-discarded", loser.address, "--yes", "--timeout", "60s")
        restore_s = time.perf_counter() - began_s
        assert claimant.client.dbsize() == key_count
    results = {
        "size": count,
        "longest pause, ms": max(pings_ms),
        "saved, MB": size / 1e6,
        "save, s": save_s,
        "restore, s": restore_s,
    }
    return PauseRow(name, results)


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each selected case."""
    for name in plan.cases:
        plan.show_status(f"discarding {name}")
        with tempfile.TemporaryDirectory() as directory:
            yield measure(Path(directory), name, plan.scale(COUNT), plan.uses_cpu_time)
