"""Takes one primary to its `maxmemory`: large reads must cost it no key, and writes only the keys that it reports."""

from contextlib import closing
from itertools import count
from random import Random

from hashslot.cluster.slots import key_slot
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import ErrorReply
from tests.system.generated.world import World

_HEADROOM_BYTES = 3 << 20
_DOCUMENTS, _DOCUMENT_BYTES = 100, 8000
_SERIES, _SAMPLES = 30, 2000
_READS = (
    "TS.MRANGE - + FILTER kind=filler GROUPBY kind REDUCE avg",
    "FT.SEARCH fillers * SORTBY number LIMIT 95 2",
    *["FT.AGGREGATE fillers * LOAD * WITHCURSOR COUNT 1"] * 8,
)
"""Their replies are small, but a node that holds all their rows exceeds the headroom."""


class MemoryPressure:
    """One episode on `host`, which owns `slots`. The clients and the wall clock must stand still."""

    def __init__(self, world: World, host: Host, slots: list[int], random: Random) -> None:
        self._world, self._host, self._random = world, host, random
        self._prefix = next(prefix for number in count() if key_slot(prefix := b"{%d}filler" % number) in slots)
        self._policy = random.choice(("allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-ttl", "noeviction"))

    def apply(self) -> None:
        """Run the episode, and delete from the oracle what the writes have evicted."""
        world, host = self._world, self._host
        world.note(f"{host.name} reaches maxmemory with {self._policy}")
        settings, clients_keys = world.call(host, "CONFIG", "GET", "maxmemory", "maxmemory-policy"), self._list_keys()
        self._store_fillers()
        keys, evictions = self._list_keys(), self._count_evictions()
        self._set_limit(_HEADROOM_BYTES)
        self._read_fillers()
        if lost := keys - self._list_keys():
            raise Finding("eviction by a read", f"{host.name} has lost {len(lost)} of {len(keys)} keys")
        world.call(host, "FT.DROPINDEX", "fillers")
        keys |= self._write_past_limit()
        world.call(host, "CONFIG", "SET", *settings)
        kept, evictions = self._list_keys(), self._count_evictions() - evictions
        if len(keys - kept) > evictions or (evictions and self._policy == "noeviction"):
            raise Finding("wrong eviction", f"{host.name} has lost {len(keys - kept)} keys, and reports {evictions}")
        world.counts["evicted keys"] += evictions
        world.call(host, "DEL", self._prefix, *sorted(kept - clients_keys))
        world.call(world.oracle, "DEL", self._prefix, *sorted(clients_keys - kept))

    def _list_keys(self) -> set[bytes]:
        return set(self._world.call(self._host, "KEYS", "*"))

    def _count_evictions(self) -> int:
        return int(self._world.read_info(self._host, "stats")["evicted_keys"])

    def _set_limit(self, headroom_bytes: int) -> None:
        world, host = self._world, self._host
        # A simulated disk copies a file at each fsync, on the heap that the nodes measure.
        world.actors.sleep(1.3 if world.features.appendfsync == "everysec" else 0.3)
        limit = int(world.read_info(host, "memory")["used_memory"]) + headroom_bytes
        world.call(host, "CONFIG", "SET", "maxmemory-policy", self._policy, "maxmemory", limit)

    def _store_fillers(self) -> None:
        call, prefix = self._world.get_admin_connection(self._host).call, self._prefix
        call("FT.CREATE", "fillers", "PREFIX", 1, prefix, "SCHEMA", "number", "NUMERIC")
        for number in range(_DOCUMENTS):
            call("HSET", b"%s-hash%d" % (prefix, number), "number", number, "text", "x" * _DOCUMENT_BYTES)
        call("TS.CREATE", prefix, "LABELS", "kind", "filler")
        call("TS.MADD", *(part for time_ms in range(_SAMPLES) for part in (prefix, time_ms, time_ms % 7)))
        for number in range(_SERIES):
            call("COPY", prefix, b"%s-series%d" % (prefix, number))

    def _read_fillers(self) -> None:
        """Send the large reads, which may fail at a limit, and require that a small write succeeds after each."""
        with closing(self._world.connect(self._host)) as reader:
            for request in _READS:
                (reply,) = reader.call_many([request.split()])
                if isinstance(reply, ErrorReply) and "memory" not in str(reply):
                    raise Finding("refused request", f"{self._host.name} answered {request} with {reply}")
                reader.call("SET", self._prefix + b"-probe", 1)

    def _write_past_limit(self) -> set[bytes]:
        """Write until the node evicts or refuses a write, and return the keys that it has accepted."""
        self._set_limit(50_000)
        connection, evictions = self._world.get_admin_connection(self._host), self._count_evictions()
        written: set[bytes] = set()
        while self._count_evictions() < evictions + 20:
            if len(written) == 1000:
                raise Finding("no memory limit", f"{self._host.name} has accepted 20 MB beyond its maxmemory")
            key = b"%s-string%d" % (self._prefix, len(written))
            (reply,) = connection.call_many([("SET", key, self._random.randbytes(20_000), "EX", 60)])
            if isinstance(reply, ErrorReply):
                if reply.code != "OOM":
                    raise Finding("refused request", f"{self._host.name} answered SET with {reply}")
                break
            written.add(key)
        return written
