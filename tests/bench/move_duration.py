"""Compare the estimated duration of a slot move with the time that it takes on idle clusters of three primaries."""

import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from hashslot.admin.moves.resharding import run_reshard
from hashslot.admin.moves.slot_mover import MoveOptions
from hashslot.admin.remote.connection import parse_host_port
from hashslot.admin.reporter import Reporter
from hashslot.client.options import ConnectOptions
from hashslot.formats.quantities import format_bytes
from hashslot.placement.move_list import ATOMIC_SPEED, KEY_BY_KEY_SPEED
from tests.bench.comparison import require
from tests.bench.servers import NAMES
from tests.bench.tables import ResultTable
from tests.support.generators.skewed_loads import find_key_for_each_slot
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until

KINDS = ("redis8", "valkey", "hashslot")
MOVES = ((200, 30, 300), (2000, 150, 100), (50, 60, 50_000))
"""The number of slots, the keys in each, and the bytes of a value."""
_METHODS = {"atomic": ATOMIC_SPEED, "classic": KEY_BY_KEY_SPEED}


def time_move(kind: str, slots: int, keys_per_slot: int, value_bytes: int) -> list[float]:
    """Return the seconds for moving such slots to another primary atomically, and then back key by key."""
    tags, random, durations_s = find_key_for_each_slot(), Random(1), []
    with (
        tempfile.TemporaryDirectory() as directory,
        ProcessCluster(Path(directory), [kind] * 3, formed_by="files", timeout_ms=15_000) as cluster,
    ):
        first, second, _ = cluster.servers
        for slot in range(slots):
            keys = (b"{%b}:%d" % (tags[slot], number) for number in range(keys_per_slot))
            first.client.mset({key: random.randbytes(value_bytes) for key in keys})
        for method, target in zip(_METHODS, (second, first), strict=True):
            seed, began_s = parse_host_port(first.address), time.monotonic()
            run_reshard(seed, ConnectOptions(), MoveOptions(method), Reporter(), target=target.address, slots=range(slots))
            durations_s.append(time.monotonic() - began_s)
            require(target.client.dbsize() == slots * keys_per_slot, f"{kind} did not move all keys")
            until(lambda: sum(each.client.dbsize() for each in (first, second)) == slots * keys_per_slot, "tidy")
    return durations_s


def measure(moves: Sequence[tuple[int, int, int]] = MOVES) -> ResultTable:
    table = ResultTable("Duration of a move, s", ["", *(NAMES.get(kind, kind) for kind in KINDS), "estimate"])
    for slots, keys_per_slot, value_bytes in moves:
        keys = slots * keys_per_slot
        durations_s = zip(*(time_move(kind, slots, keys_per_slot, value_bytes) for kind in KINDS), strict=True)
        for (method, speed), measured_s in zip(_METHODS.items(), durations_s, strict=True):
            estimate_s = speed.estimate_duration_s(1, slots, keys, keys * value_bytes)
            label = f"{slots:,} slots, {keys:,} keys, {format_bytes(keys * value_bytes)}, {method}"
            table.rows.append([label, *(f"{each:.2f}" for each in (*measured_s, estimate_s))])
    return table
