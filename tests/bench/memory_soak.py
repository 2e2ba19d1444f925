"""`python -m tests.bench.memory_soak --minutes 30`: mixed commands, scripts, full syncs and slot moves under `maxmemory`.

Two primaries and a replica run with volatile-lru, and every key has a TTL, so eviction can always make room. The run
passes, with exit status 0, if no write is refused, no node logs an internal error, each primary's memory is level, and
FLUSHALL at the end leaves nothing behind. The growth may be 1.5 times `maxmemory`: it includes Lua and spare buffers.
"""

import random
import statistics
import sys
import tempfile
import time
from collections import Counter, deque
from contextlib import ExitStack

import click
import hiredis

from hashslot.cluster.slots import key_slot
from tests.support.generators.value_shapes import SHAPES, Request
from tests.support.processes.client import PipeliningClient
from tests.support.processes.eviction_run import read_private_bytes
from tests.support.processes.servers import ServerProcess, start

MIB = 1 << 20
_RANGES = 16
_RANGE_SLOTS = 16384 // _RANGES
_TAGS = 512
_GROWTH_MAX, _DRIFT_MAX, _LEFT_MAX = 1.5, 0.05, 4 * MIB
_SCRIPTS = (
    b"for i = 1, 50 do redis.call('hset', KEYS[1], i, ('x'):rep(i * 4)) end return redis.call('expire', KEYS[1], 9999)",
    b"local t = {} for i = 1, 5000 do t[i] = {i, 'n' .. i} end return redis.call('set', KEYS[1], #t, 'ex', 9999)",
    b"return redis.call('set', KEYS[1], cjson.encode({id = KEYS[1], list = {1, 2, 3}}), 'ex', 5)",
)
_READS = {
    "string": b"GET K",
    "hash": b"HGETALL K",
    "list": b"LPOP K 10",
    "set": b"SPOP K 5",
    "zset": b"ZPOPMIN K 10",
    "stream": b"XRANGE K - +",
    "ReJSON-RL": b"JSON.GET K $[3].name",
}


class _Soak:
    """The cluster and its load. `owners` has the index of the primary that owns each range of slots."""

    def __init__(self, servers: list[ServerProcess], seed: int) -> None:
        self.servers, self.primaries, self.rng = servers, servers[:2], random.Random(seed)
        self.clients = [PipeliningClient(server.port, allow_errors=True) for server in self.primaries]
        self.ids = [client.execute("CLUSTER", "MYID") for client in self.clients]
        self.owners = [2 * number // _RANGES for number in range(_RANGES)]
        self.counts: Counter[str] = Counter()
        self.recent: deque[tuple[bytes, str]] = deque(maxlen=1000)
        for index, client in enumerate(self.clients):
            client.execute("CLUSTER", "ADDSLOTSRANGE", 8192 * index, 8192 * index + 8191)
        for server in servers[1:]:
            self.clients[0].execute("CLUSTER", "MEET", "127.0.0.1", server.port)
        replica = PipeliningClient(servers[2].port, allow_errors=True)
        servers[2].until(lambda: replica.execute("CLUSTER", "REPLICATE", self.ids[0]) == b"OK", "a replica")
        servers[2].until_in_sync()
        for server, client in zip(self.primaries, self.clients, strict=True):
            server.until(lambda client=client: b"cluster_state:ok" in client.execute("CLUSTER", "INFO"), "serving")

    def _generate_requests(self) -> tuple[bytes, list[Request]]:
        """Return a key and requests for it: they create it with a TTL, use a recent key, or run a script."""
        rng, choice = self.rng, self.rng.random()
        key = b"{%d}:%d" % (rng.randrange(_TAGS), rng.getrandbits(48))
        if choice < 0.1:
            return key, [[b"EVAL", rng.choice(_SCRIPTS), b"1", key]]
        if choice < 0.5 and self.recent:
            key, type_name = rng.choice(self.recent)
            request = _READS.get(type_name, b"MEMORY USAGE K") if choice < 0.45 else rng.choice((b"DEL K", b"DUMP K"))
            return key, [[key if word == b"K" else word for word in request.split()]]
        name = rng.choice([name for name in SHAPES if name != "long string" or rng.random() < 0.05])
        self.recent.append((key, SHAPES[name].type_name))
        return key, [[b"MULTI"], *SHAPES[name].create(key), [b"EXPIRE", key, b"9999"], [b"EXEC"]]

    def send_requests(self) -> None:
        """Send the requests for one key, sometimes on a new connection, and count the errors by their code."""
        key, requests = self._generate_requests()
        index = key_slot(key) // _RANGE_SLOTS
        is_new = self.rng.random() < 0.02
        client = (
            PipeliningClient(self.primaries[self.owners[index]].port, allow_errors=True)
            if is_new
            else self.clients[self.owners[index]]
        )
        replies = client.execute_pipeline(requests)
        if is_new:
            client.close()
        self.counts["requests"] += len(requests)
        nested = replies[-1] if requests[-1] == [b"EXEC"] and isinstance(replies[-1], list) else []
        errors = [str(reply) for reply in (*replies, *nested) if isinstance(reply, hiredis.ReplyError)]
        if any("OOM" in error for error in errors):
            self.counts["refused"] += 1
        elif errors and errors[0].startswith("MOVED"):
            self.owners[index] = [server.port for server in self.primaries].index(int(errors[0].rpartition(":")[2]))
            self.counts["slot moves"] += 1
        elif errors:
            self.counts["other error: " + errors[0][:60]] += 1

    def force_full_sync(self) -> None:
        self.clients[0].execute("DEBUG", "CHANGE-REPL-ID")
        self.clients[0].execute("CLIENT", "KILL", "TYPE", "replica")

    def is_settled(self) -> bool:
        """Return whether no full sync and no slot move is running."""
        jobs = [job for client in self.clients for job in client.execute("CLUSTER", "GETSLOTMIGRATIONS")]
        has_ended = all(job[job.index(b"state") + 1] in (b"success", b"failed", b"cancelled") for job in jobs)
        return has_ended and b"state=online" in self.clients[0].execute("INFO", "replication")

    def move_slots(self) -> None:
        """Start moving a range of slots away from the primary that has more."""
        source = int(sum(self.owners) > _RANGES // 2 or (sum(self.owners) == _RANGES // 2 and self.rng.random() < 0.5))
        first = self.rng.choice([index for index, owner in enumerate(self.owners) if owner == source]) * _RANGE_SLOTS
        slots = first, first + _RANGE_SLOTS - 1
        self.clients[source].execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *slots, "NODE", self.ids[1 - source])


def _judge(soak: _Soak, growth: list[list[float]]) -> list[str]:
    """Print the results, and return what has failed. `growth` has each primary's samples, as multiples of `maxmemory`."""
    counts = soak.counts
    counts["full syncs"] = soak.primaries[0].info("stats")["sync_full"] - 1
    counts["evicted keys"] = sum(client.read_info_number("evicted_keys") for client in soak.clients)
    click.echo(", ".join(f"{count:,} {name}" for name, count in counts.items()))
    failures = [f"no {name}" for name in ("full syncs", "slot moves", "evicted keys") if not counts[name]]
    failures += [f"{count} x {name}" for name, count in counts.items() if name == "refused" or name.startswith("other")]
    failures += [
        f"node {server.port} logged an internal error" for server in soak.servers if "Traceback" in server.log_text()
    ]
    soak.servers[2].until(soak.is_settled, "rid of full syncs and slot moves, which keep flushed keys", 300)
    for server, client, samples in zip(soak.primaries, soak.clients, growth, strict=True):
        quarter = len(samples) // 4
        second, last = statistics.median(samples[quarter : 2 * quarter]), statistics.median(samples[-quarter:])
        client.execute("FLUSHALL")
        server.until(lambda client=client: not client.read_info_number("lazyfree_pending_objects"), "done freeing")
        left = client.read_info_number("used_memory") - client.read_info_number("mem_total_replication_buffers")
        click.echo(
            f"primary {server.port}: grew by {second:.2f} times maxmemory in the second quarter and {last:.2f} in the last "
            f"(medians; at most {max(samples):.2f}); {left / MIB:.1f} MB used after FLUSHALL"
        )
        checks = {"too large": last > _GROWTH_MAX, "not level": last - second > _DRIFT_MAX, "leaking": left > _LEFT_MAX}
        failures += [f"primary {server.port} is {name}" for name, has_failed in checks.items() if has_failed]
    return failures


@click.command()
@click.option("--minutes", default=30.0, show_default=True, help="Under about 5, the nodes are not level yet.")
@click.option("--maxmemory", default=60, show_default=True, help="In MB.")
@click.option("--rate", default=400, show_default=True, help="Keys written or used per second.")
@click.option("--seed", default=1, show_default=True)
def main(minutes: float, maxmemory: int, rate: int, seed: int) -> None:
    """Run a cluster under maxmemory with a mixed load, and judge its memory."""
    options = f"--cluster-enabled yes --maxmemory {maxmemory}mb --maxmemory-policy volatile-lru --enable-debug-command yes"
    with tempfile.TemporaryDirectory(prefix="hashslot-soak-") as directory, ExitStack() as stack:
        arguments = [*options.split(), "--repl-diskless-sync-delay", "0"]
        soak = _Soak([stack.enter_context(start("hashslot", directory, *arguments)) for _ in range(3)], seed)
        empty = [read_private_bytes(server.process.pid) for server in soak.primaries]
        growth: list[list[float]] = [[], []]
        began, second = time.monotonic(), 0
        while time.monotonic() - began < 60 * minutes:
            second += 1
            for _ in range(rate):
                soak.send_requests()
            if second % 20 == 10:
                soak.move_slots()
            if second % 30 == 0:
                soak.force_full_sync()
            for samples, server, base in zip(growth, soak.primaries, empty, strict=True):
                samples.append((read_private_bytes(server.process.pid) - base) / maxmemory / MIB)
            if second % 60 == 0:
                click.echo(f"{second // 60} min: grown by {growth[0][-1]:.2f} and {growth[1][-1]:.2f} times maxmemory")
            time.sleep(max(0.0, began + second - time.monotonic()))
        failures = _judge(soak, growth)
    click.echo("FAILED: " + "; ".join(failures) if failures else "PASSED")
    sys.exit(bool(failures))


if __name__ == "__main__":
    main()
