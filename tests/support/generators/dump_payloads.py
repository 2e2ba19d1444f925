"""DUMP payloads of every type, for fuzzing. They are identical in every run, so that a seed reproduces a failure.

Large sets and hashes are written in hash order, which differs between processes, so a subprocess with a fixed hash seed
builds the payloads.
"""

import os
import pickle
import subprocess
import sys
from functools import cache

from tests.support.generators.rdb_samples import EDGE_INTS, noise, ziplist, zipmap
from tests.support.harness import Harness
from tests.support.tools import ROOT

_MODULES = [
    ("JSON.SET", "j1", "$", '{"a":[1,2.5,"text",null,true,{"b":{"c":[]}}],"d":-7}'),
    ("JSON.SET", "j2", "$", "[" * 30 + "1" + "]" * 30),
    ("BF.RESERVE", "b1", "0.01", "100"), ("BF.MADD", "b1", "a", "b", "c"), ("BF.MADD", "b2", *map(str, range(300))),
    ("CF.RESERVE", "c1", "100"), ("CF.ADD", "c1", "a"), ("CMS.INITBYDIM", "m1", "20", "4"),
    ("CMS.INCRBY", "m1", "a", "5", "b", "7"), ("TOPK.RESERVE", "t1", "3", "8", "4", "0.9"),
    ("TOPK.ADD", "t1", "a", "b", "a", "c"), ("TDIGEST.CREATE", "d1"), ("TDIGEST.ADD", "d1", "1", "2.5", "9"),
    ("TS.CREATE", "y1", "CHUNK_SIZE", "48", "LABELS", "a", "b"), ("TS.CREATE", "y2", "CHUNK_SIZE", "48", "UNCOMPRESSED"),
    ("TS.CREATERULE", "y1", "y2", "AGGREGATION", "twa", "5"), ("TS.MADD", "y1", "1", "1.5", "y1", "9", "2", "y1", "30", "7"),
    ("FT.SUGADD", "w1", "ab", "1", "PAYLOAD", "p"), ("FT.SUGADD", "w1", "Ac", "2.5"),
]  # fmt: skip


def _dump_all_types(config: dict[str, str]) -> list[bytes]:
    """Return payloads of every type, as a node with the settings `config` writes them."""
    node = Harness(settings=config)
    elements = [b"a", b"12", b"-70000", b"x" * 30, b"y" * 100, b"", b"9223372036854775807", noise(70), b"z" * 5000]
    node.run("SET", "s1", "x" * 3000)
    node.run("SET", "s2", "12345")
    node.run("SET", "s3", noise(500))
    node.run("PFADD", "s4", *range(3000))
    for count in (1, 8, 200):
        some = [elements[at % len(elements)] + (b"%d" % at if at >= len(elements) else b"") for at in range(count)]
        node.run("RPUSH", f"l{count}", *some)
        node.run("SADD", f"e{count}", *some)
        node.run("SADD", f"i{count}", *EDGE_INTS[:count])
        node.run("ZADD", f"z{count}", *[word for at, one in enumerate(some) for word in (at * 1.5 - 3, one)])
        node.run("HSET", f"h{count}", *[word for one in some for word in (one, one)])
        node.run("GEOADD", f"g{count}", *[word for at in range(count) for word in (at % 80, at % 60, f"m{at}")])
        for at in range(count):
            node.run("XADD", f"x{count}", f"{at // 3 + 1}-{at % 3 + 1}", "a", some[at], *(["b", 1] if at % 5 else []))
        node.run("XGROUP", "CREATE", f"x{count}", "g", 0)
        node.run("XGROUP", "CREATE", f"x{count}", "h", "$")
        node.run("XREADGROUP", "GROUP", "g", "ann", "COUNT", 7, "STREAMS", f"x{count}", ">")
        node.run("XDEL", f"x{count}", "1-2", "2-1")
    node.run("ARSET", "a1", 0, *elements, "1.5", "-0.25")
    node.run("ARINSERT", "a2", "x", "7")
    for at, name in enumerate("abcdef"):
        node.run("VADD", "v1", "VALUES", 2, at, 1, name, "SETATTR", '{"a":1}')
        node.run("VADD", "v2", "REDUCE", 2, "VALUES", 3, at, 1, 2, name, "BIN")
    known = set(node.run("COMMAND", "LIST"))  # type: ignore[arg-type]
    for request in _MODULES:
        if request[0].lower().encode() in known:
            node.run(*request)
    node.run("HSET", "deadlines", "a", 1, "b", 2, "c", 3)
    node.run("HPEXPIREAT", "deadlines", 33333333333000, "FIELDS", 2, "a", "b")
    found = []
    for key in node.run("KEYS", "*"):  # type: ignore[union-attr]
        payload = node.run("DUMP", key)
        assert isinstance(payload, bytes)
        found.append(payload)
    return found


def build_payloads() -> list[bytes]:
    """Return payloads without footers for every type and encoding, including those that no server writes any more."""
    large = {
        "hash-max-listpack-entries": "2", "zset-max-listpack-entries": "2", "set-max-intset-entries": "2",
        "set-max-listpack-entries": "2", "list-max-listpack-size": "3", "stream-node-max-entries": "5",
        "rdbcompression": "no",
    }  # fmt: skip
    items = [b"a", b"12", b"-70000", b"x" * 70, b"300", b"f"]
    numbers = [b"a", b"1", b"b", b"2.5"]
    listed = ziplist(items)
    old = [
        b"\x0a" + _encode_long_string(listed),
        b"\x0e\x02" + _encode_long_string(listed) * 2,
        b"\x0d" + _encode_long_string(listed),
    ]
    old += [b"\x0c" + _encode_long_string(ziplist(numbers))]
    old += [
        b"\x09" + _encode_long_string(zipmap({b"a": b"1", b"b": b"2" * 60})),
        b"\x01\x02\x01a\xc0\x07",
        b"\x03\x01\x01a\x032.5",
    ]
    return [one[:-10] for one in _dump_all_types({}) + _dump_all_types(large)] + old


def _encode_long_string(data: bytes) -> bytes:
    return b"\x80" + len(data).to_bytes(4, "big") + data


@cache
def payloads() -> list[bytes]:
    """Return the result of `build_payloads` from a subprocess with a fixed hash seed."""
    command, environment = (
        [sys.executable, "-m", "tests.support.generators.dump_payloads"],
        {**os.environ, "PYTHONHASHSEED": "0"},
    )
    done = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True)
    found: list[bytes] = pickle.loads(done.stdout)
    return found


if __name__ == "__main__":
    sys.stdout.buffer.write(pickle.dumps(build_payloads()))
