"""The values that the rows of the command table work on. The prefix of a key, as in `hash:7`, names its fixture."""

import json
import math
from collections.abc import Callable, Iterable, Iterator
from itertools import batched

_AT_A_TIME = 500
_FAR_FUTURE_MS = 4_000_000_000_000


def _fill(prefix: str, template: str, numbers: Iterable[int]) -> list[str]:
    """Return the requests that send `template` once for each of `numbers`, which replace its `#`.

    `<count>` in `prefix` is the number of them in a request.
    """
    return [
        " ".join([prefix.replace("<count>", str(len(some))), *(template.replace("#", str(number)) for number in some)])
        for some in batched(numbers, _AT_A_TIME, strict=False)
    ]


def _number_members(key: str, size: int) -> list[int]:
    """Return the numbers of the members of `key`. Neighbouring keys share the first half of them."""
    half = size // 2
    shift = int(key.rpartition(":")[2]) % 2 * half
    return [*range(half), *range(half + shift, size + shift)]


def make_vector(seed: int) -> str:
    return "VALUES 16 " + " ".join(str((seed * 31 + n * n * (seed + 7)) % 101 - 50) for n in range(16))


def _fill_hash(key: str, size: int) -> list[str]:
    return _fill(f"HSET {key}", "f# 10#", range(size))


def _fill_expiring_hash(key: str, size: int) -> list[str]:
    return _fill_hash(key, size) + _fill(f"HPEXPIREAT {key} {_FAR_FUTURE_MS} FIELDS <count>", "f#", range(size))


def _fill_map(key: str, size: int) -> Iterator[str]:
    """Yield the requests for a square of places, about a kilometre apart, with a corner at 13°E 52°N."""
    side = math.ceil(math.sqrt(size))
    places = (f"{13 + n % side / 100:.2f} {52 + n // side / 100:.2f} p{n}" for n in range(size))
    for some in batched(places, _AT_A_TIME, strict=False):
        yield f"GEOADD {key} {' '.join(some)}"


def _fill_stream(key: str, size: int) -> list[str]:
    return [*[f"XADD {key} {n + 1}-1 user u{n} action click" for n in range(size)], f"XGROUP CREATE {key} g 0"]


def _fill_series(key: str, size: int) -> list[str]:
    """Return the requests for a time series with a sample per second. Eight series share each value of the label `rack`."""
    create = f"TS.CREATE {key} CHUNK_SIZE 256 LABELS rack {int(key.rpartition(':')[2]) % 8} unit C"
    return [create, *_fill("TS.MADD", f"{key} #000 2#.25", range(1, size + 1))]


def _fill_document(key: str, size: int) -> list[str]:
    document = {
        "id": 7,
        "name": "Ada_Lovelace",
        "active": True,
        "visits": 12,
        "address": {"city": "London", "zip": "W1"},
        "tags": [f"tag{n}" for n in range(size)],
        "cart": [{"sku": f"sku{n}", "price": 9.5 + n, "count": n} for n in range(5)],
    }
    return [f"JSON.SET {key} $ {json.dumps(document, separators=(',', ':'))}"]


SIZED_FIXTURES: dict[str, Callable[[str, int], Iterable[str]]] = {
    "text": lambda key, size: [f"SET {key} {'some-text-' * (size // 10)}"],
    "bits": lambda key, size: [f"SETBIT {key} {bit} 1" for bit in (7, size * 8 - 1)],
    "hash": _fill_hash,
    "fields": _fill_expiring_hash,
    "list": lambda key, size: _fill(f"RPUSH {key}", "e#", range(size)),
    "ids": lambda key, size: _fill(f"RPUSH {key}", "#", (n * 37 % size for n in range(size))),
    "set": lambda key, size: _fill(f"SADD {key}", "m#", _number_members(key, size)),
    "integers": lambda key, size: _fill(f"SADD {key}", "#", _number_members(key, size)),
    "zset": lambda key, size: _fill(f"ZADD {key}", "# m#", _number_members(key, size)),
    "names": lambda key, size: _fill(f"ZADD {key}", "0 m#", range(size)),
    "geo": _fill_map,
    "hll": lambda key, size: _fill(f"PFADD {key}", "v#", _number_members(key, size)),
    "stream": _fill_stream,
    "pending": lambda key, size: [*_fill_stream(key, size), f"XREADGROUP GROUP g c STREAMS {key} >"],
    "array": lambda key, size: _fill(f"ARINSERT {key}", "1#", range(size)),
    "doc": _fill_document,
    "bloom": lambda key, size: [f"BF.RESERVE {key} 0.01 {size + 1000}", *_fill(f"BF.MADD {key}", "v#", range(10))],
    "cuckoo": lambda key, size: [f"CF.RESERVE {key} {size + 4000}", *_fill(f"CF.INSERT {key} ITEMS", "v#", range(20))],
    "sketch": lambda key, size: [f"CMS.INITBYDIM {key} {size} 5", *_fill(f"CMS.INCRBY {key}", "v# 3", range(10))],
    "topk": lambda key, size: [f"TOPK.RESERVE {key} 10 {size} 5 0.9", *_fill(f"TOPK.INCRBY {key}", "v# 1#", range(10))],
    "series": _fill_series,
    "keyspace": lambda key, size: [f"{line} EX 9999" for line in _fill("MSETEX <count>", "user:# 1", range(size))],
    "weights": lambda key, size: _fill("MSET", "weight:# 1#7 name:# n#", range(size)),
    "objects": lambda key, size: [f"HSET object:{n} weight {n * 53 % size}" for n in range(size)],
}
"""The requests that create a value with `size` elements or bytes. The last three create that many keys instead."""

BYTE_FIXTURES = frozenset(("text", "bits"))
"""The fixtures whose size is a number of bytes."""

FIXED_FIXTURES: dict[str, Callable[[str], Iterable[str]]] = {
    "number": lambda key: [f"SET {key} 10"],
    "line": lambda key: [f"SET {key} {(key + '-value-') * 8}"],
    "volatile": lambda key: [f"SET {key} value PXAT {_FAR_FUTURE_MS}"],
    "pair": lambda key: [f"SADD {key} m1 none"],
    "zpair": lambda key: [f"ZADD {key} 1 m1 2 none"],
    "group": lambda key: [f"XGROUP CREATE {key} g $ MKSTREAM", f"XGROUP CREATECONSUMER {key} g c"],
    "words": lambda key: [f"FT.SUGADD {key} v{n} {n + 1}" for n in range(20)],
    "digest": lambda key: [f"TDIGEST.CREATE {key}", *_fill(f"TDIGEST.ADD {key}", "#.5", range(200))],
    "vectors": lambda key: [f"VADD {key} {make_vector(n)} e{n} SETATTR " + f'{{"n":{n}}}' for n in range(20)],
}
"""The requests that create a value whose size is always the same."""


def get_fixture_name(argument: str) -> str | None:
    """Return the name of the fixture if `argument` is the key of one."""
    prefix, _, number = argument.partition(":")
    return prefix if number.isdigit() and (prefix in SIZED_FIXTURES or prefix in FIXED_FIXTURES) else None


def list_fixture_requests(key: str, size: int) -> Iterable[str]:
    """Return the requests that create `key`."""
    prefix = key.partition(":")[0]
    return SIZED_FIXTURES[prefix](key, size) if prefix in SIZED_FIXTURES else FIXED_FIXTURES[prefix](key)
