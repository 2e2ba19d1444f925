"""A value of every type, of any size and with all its optional state, and the requests that reveal that state."""

import json
import random
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, NamedTuple

from hashslot.node.protocol.resp import encode_request
from tests.support.processes.servers import ServerProcess

FUTURE_MS = 4_000_000_000_000


class LargeValue(NamedTuple):
    """`create(count)` and `reads` are requests as lines, in which `@` stands for the key."""

    create: Callable[[int], Iterable[str]]
    reads: tuple[str, ...]
    count: int
    """A count that is above all size thresholds."""


def _batch(head: str, template: str, count: int) -> Iterator[str]:
    for start in range(0, count, 500):
        yield " ".join([head, *map(template.format, range(start, min(start + 500, count)))])


def _create_hash(count: int) -> Iterator[str]:
    yield from _batch("HSET @", "f{0} v{0}", count)
    yield from (f"HPEXPIREAT @ {FUTURE_MS + number} FIELDS 1 f{number}" for number in range(0, count, 50))


def _create_stream(count: int) -> Iterator[str]:
    yield from (f"XADD @ {FUTURE_MS}-{number} f {number}" for number in range(count))
    yield "XCFGSET @ IDMP-DURATION 5000 IDMP-MAXSIZE 7"
    yield from (f"XADD @ IDMP p{number % 3} m{number} * f v" for number in range(12))
    yield from ("XGROUP CREATE @ g 0", "XGROUP CREATE @ unread 0", "XGROUP CREATECONSUMER @ g idle")
    yield from (f"XREADGROUP GROUP g c{number} COUNT {count // 4} STREAMS @ >" for number in range(3))
    yield from (f"XTRIM @ MINID {FUTURE_MS}-2", f"XDEL @ {FUTURE_MS}-4")
    yield f"XNACK @ g FAIL IDS 2 {FUTURE_MS}-7 {FUTURE_MS}-6"


def _create_consumers(count: int) -> Iterator[str]:
    yield from ("XADD @ 1-1 f v", "XGROUP CREATE @ g 0", "XREADGROUP GROUP g reader STREAMS @ >")
    yield from (f"XGROUP CREATECONSUMER @ g c{number * 7919 % count}" for number in range(count))


def _create_series(count: int) -> Iterator[str]:
    yield "TS.CREATE @ RETENTION 99999999999 DUPLICATE_POLICY MAX LABELS unit C"
    yield from ("TS.CREATE @:avg", "TS.CREATERULE @ @:avg AGGREGATION avg 100000")
    yield from _batch("TS.MADD", "@ {0} {0}.37", count)


def _create_vectors(count: int) -> Iterator[str]:
    source = random.Random(1)
    for number in range(count):
        vector = " ".join(f"{source.uniform(-1, 1):.3f}" for _ in range(8))
        yield f'VADD @ VALUES 8 {vector} e{number} EF 32 SETATTR {{"n":{number}}}'
    yield "VREM @ e2"


def _create_document(count: int) -> Iterator[str]:
    items = [{"id": number, "name": f"item-number-{number}", "tags": [None, number / 7]} for number in range(count)]
    yield "JSON.SET @ $ " + json.dumps({"items": items}, separators=(",", ":"))


_ITEMS = " ".join(f"i{number}" for number in range(0, 3000, 7))
_STREAM_READS = ("XINFO STREAM @ FULL COUNT 0",)

LARGE_VALUES = {
    "string": LargeValue(lambda count: ["SET @ start", f"SETRANGE @ {count} end"], ("GET @",), 600_000),
    "list": LargeValue(lambda count: _batch("RPUSH @", "element:{}", count), ("LRANGE @ 0 -1",), 5000),
    "set": LargeValue(lambda count: _batch("SADD @", "member:{}", count), ("SORT_RO @ ALPHA",), 5000),
    "sorted set": LargeValue(lambda count: _batch("ZADD @", "{0}.1 m{0}", count), ("ZRANGE @ 0 -1 WITHSCORES",), 5000),
    "hash": LargeValue(_create_hash, ("HGETALL @", "HPEXPIRETIME @ FIELDS 4 f0 f1 f50 f4950"), 5000),
    "array": LargeValue(
        lambda count: [*_batch("ARINSERT @", "v{}", count), "ARSET @ 99999999 1.5"],
        ("DUMP @", "ARCOUNT @", "ARNEXT @"),
        5000,
    ),
    "JSON": LargeValue(_create_document, ("JSON.GET @",), 5000),
    "stream": LargeValue(_create_stream, _STREAM_READS, 2000),
    "stream consumers": LargeValue(_create_consumers, _STREAM_READS, 9000),
    "stream producers": LargeValue(
        lambda count: [f"XADD @ {FUTURE_MS}-0 f v", *[f"XADD @ IDMP p{number} m MAXLEN 1 * f v" for number in range(count)]],
        (*_STREAM_READS, "DUMP @"),
        1100,
    ),
    "time series": LargeValue(_create_series, ("DUMP @", "TS.RANGE @ - + AGGREGATION sum 9", "TS.GET @:avg LATEST"), 33_000),
    "vector set": LargeValue(_create_vectors, ("DUMP @", "VLINKS @ e1", "VSIM @ ELE e1 WITHSCORES", "VGETATTR @ e3"), 300),
    "suggestions": LargeValue(
        lambda count: (f"FT.SUGADD @ Word{number} {number}.5 PAYLOAD p{number}" for number in range(count)),
        ("DUMP @", "FT.SUGLEN @", "FT.SUGGET @ word1 WITHSCORES WITHPAYLOADS"),
        1500,
    ),
    "Bloom filter": LargeValue(
        lambda count: [f"BF.RESERVE @ 0.01 {count}", *_batch("BF.MADD @", "i{}", 1500)],
        ("DUMP @", "BF.INFO @", f"BF.MEXISTS @ {_ITEMS}"),
        500_000,
    ),
    "cuckoo filter": LargeValue(
        lambda count: [f"CF.RESERVE @ {count}", *_batch("CF.INSERT @ ITEMS", "i{}", 1500), "CF.DEL @ i7"],
        ("DUMP @", "CF.INFO @", f"CF.MEXISTS @ {_ITEMS}"),
        600_000,
    ),
    "count-min sketch": LargeValue(
        lambda count: [f"CMS.INITBYDIM @ {count // 4} 4", *_batch("CMS.INCRBY @", "i{0} 1{0}", 1500)],
        ("DUMP @", "CMS.INFO @", f"CMS.QUERY @ {_ITEMS}"),
        140_000,
    ),
    "top-k": LargeValue(
        lambda count: [f"TOPK.RESERVE @ {count} {count * 10} 4 0.9", *_batch("TOPK.ADD @", "i{}", count - 9)],
        ("DUMP @", "TOPK.INFO @", "TOPK.LIST @ WITHCOUNT", f"TOPK.COUNT @ {_ITEMS}"),
        2000,
    ),
    "t-digest": LargeValue(
        lambda count: [f"TDIGEST.CREATE @ COMPRESSION {count}", *_batch("TDIGEST.ADD @", "{}.5", count)],
        ("DUMP @", "TDIGEST.MIN @", "TDIGEST.MAX @"),
        2000,
    ),
}


def split_request(line: str, key: str) -> list[bytes]:
    """Return the arguments of the request `line` for `key`."""
    return line.replace("@", key).encode().split()


def list_reads(name: str) -> tuple[str, ...]:
    """Return the requests that reveal the state of the value `name`."""
    return "TYPE @", "OBJECT ENCODING @", "PEXPIRETIME @", *LARGE_VALUES[name].reads


def send_lines(server: ServerProcess, lines: Iterable[str], key: str) -> list[Any]:
    """Send `lines` for `key` to a primary or replica in pipelines, and return the RESP3 replies. Raises on an error."""
    replies, remaining = [], iter(lines)
    with server.connect(protocol=3, single_connection_client=True) as client:
        client.readonly()
        while batch := [encode_request(split_request(line, key)) for line in islice(remaining, 200)]:
            client.connection.send_packed_command([b"".join(batch)])
            replies += [client.connection.read_response() for _ in batch]
    return replies


def migrate_slot(source: ServerProcess, target: ServerProcess, slot: int) -> None:
    """Migrate `slot` atomically, and wait until that has succeeded on both nodes."""
    source.execute("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target.execute("CLUSTER", "MYID"))
    for server in source, target:
        server.until(lambda server=server: read_newest_job(server)[b"state"] in (b"success", b"failed"), "migrated", 120)
        assert read_newest_job(server)[b"state"] == b"success", (read_newest_job(server), target.log_text()[-1000:])


def read_newest_job(server: ServerProcess) -> dict[bytes, Any]:
    """Return the first entry of CLUSTER GETSLOTMIGRATIONS."""
    job = server.execute("CLUSTER", "GETSLOTMIGRATIONS")[0]
    return job if isinstance(job, dict) else dict(zip(job[::2], job[1::2], strict=True))
