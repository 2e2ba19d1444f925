"""For every value type, the requests that create a key of that type. Shared by the memory tests and the benchmark."""

import json
from collections.abc import Callable
from typing import NamedTuple

Request = list[bytes]


class ValueShape(NamedTuple):
    """`type_name` is what TYPE reports for the key that `create(key)` makes."""

    type_name: str
    create: Callable[[bytes], list[Request]]


def _shape(type_name: str, *templates: str) -> ValueShape:
    """Return the shape whose requests are `templates`, with the key in place of `K`."""
    split = [template.encode().split() for template in templates]
    positions = [request.index(b"K") for request in split]
    return ValueShape(
        type_name,
        lambda key: [[*request[:at], key, *request[at + 1 :]] for request, at in zip(split, positions, strict=True)],
    )


def _repeat(template: str, count: int) -> str:
    return " ".join(template.format(number) for number in range(count))


_DOCUMENT = json.dumps([{"id": number, "name": f"n{number}"} for number in range(80)], separators=(",", ":"))
_TEXT = "x" * 80

SHAPES = {
    "string": _shape("string", "SET K " + "v" * 1000),
    "appended string": _shape("string", "SET K " + "v" * 3000, "APPEND K " + "w" * 3000),
    "long string": _shape("string", "SETRANGE K 600000 x"),
    "HyperLogLog": _shape("string", "PFADD K " + _repeat("e{}", 20), "PFDEBUG TODENSE K"),
    "small hash": _shape("hash", "HSET K " + _repeat("field{} " + "v" * 60, 30)),
    "large hash": _shape("hash", "HSET K " + _repeat("field{} " + _TEXT, 600)),
    "hash with field TTLs": _shape(
        "hash", "HSET K " + _repeat("f{} " + _TEXT, 50), "HEXPIRE K 999 FIELDS 50 " + _repeat("f{}", 50)
    ),
    "small list": _shape("list", "RPUSH K " + _repeat("{}" + _TEXT, 30)),
    "large list": _shape("list", "RPUSH K " + _repeat("{}" + _TEXT, 1200)),
    "small set": _shape("set", "SADD K " + _repeat("{}" + "m" * 50, 50)),
    "large set": _shape("set", "SADD K " + _repeat("{}" + _TEXT, 1200)),
    "small sorted set": _shape("zset", "ZADD K " + _repeat("{0} {0}" + "m" * 50, 50)),
    "large sorted set": _shape("zset", "ZADD K " + _repeat("{0} member:{0}", 200)),
    "stream": _shape("stream", "XADD K * field " + "v" * 20_000),
    "stream with pending entries": _shape(
        "stream", *["XADD K * field " + "v" * 3000] * 5, "XGROUP CREATE K g 0", "XREADGROUP GROUP g c STREAMS K >"
    ),
    "JSON": _shape("ReJSON-RL", "JSON.SET K $ " + _DOCUMENT),
    "edited JSON": _shape("ReJSON-RL", "JSON.SET K $ " + _DOCUMENT, f'JSON.ARRAPPEND K $ "{"v" * 5000}"'),
    "array": _shape("array", "ARSET K 0 " + _repeat("{}" + _TEXT, 100)),
    "Bloom filter": _shape("MBbloom--", "BF.RESERVE K 0.01 10000", "BF.ADD K a"),
    "cuckoo filter": _shape("MBbloomCF", "CF.RESERVE K 100000", "CF.ADD K a"),
    "count-min sketch": _shape("CMSk-TYPE", "CMS.INITBYDIM K 1000 5", "CMS.INCRBY K a 1"),
    "suggestions": _shape("trietype0", *[f"FT.SUGADD K {n}{_TEXT} 1 PAYLOAD {_TEXT * 20}" for n in range(4)]),
    "top-k": _shape("TopK-TYPE", "TOPK.RESERVE K 10 500 4 0.9", "TOPK.ADD K a b c"),
    "t-digest": _shape("TDIS-TYPE", "TDIGEST.CREATE K", "TDIGEST.ADD K " + _repeat("{}.5", 400)),
    "time series": _shape("TSDB-TYPE", "TS.CREATE K CHUNK_SIZE 512", *[f"TS.ADD K {n * n} {n / 7}" for n in range(400)]),
    "vector set": _shape(
        "vectorset", *[f"VADD K FP32 {chr(65 + n) * 2048}{'ABCD' * 512} element{n} NOQUANT" for n in range(3)]
    ),
}
