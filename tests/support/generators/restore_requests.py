"""RESTORE requests with damaged payloads, and requests that use the restored value."""

import random

from tests.support.generators.rdb_samples import seal

USES: dict[str, list[list[object]]] = {
    "string": [["GET", "k"], ["GETRANGE", "k", -9, -1], ["INCR", "k"], ["APPEND", "k", "x"], ["SETRANGE", "k", 3, "y"]],
    "list": [
        ["LRANGE", "k", 0, -1], ["LPUSH", "k", "a"], ["RPUSH", "k", "b"], ["LINDEX", "k", -2], ["LSET", "k", 0, "c"],
        ["LINSERT", "k", "BEFORE", "b", "d"], ["LREM", "k", 0, "c"], ["LPOP", "k", 2], ["LTRIM", "k", 0, 3],
    ],
    "set": [
        ["SMEMBERS", "k"], ["SADD", "k", 1, "a"], ["SREM", "k", 1], ["SRANDMEMBER", "k", -3], ["SSCAN", "k", 0],
        ["SUNIONSTORE", "other", "k"], ["SPOP", "k"],
    ],
    "zset": [
        ["ZRANGE", "k", 0, -1, "WITHSCORES"], ["ZADD", "k", 1, "a"], ["ZRANGE", "k", "-inf", "(5", "BYSCORE"],
        ["ZRANK", "k", "a"], ["ZUNIONSTORE", "other", 1, "k"], ["ZREM", "k", "a"], ["ZPOPMIN", "k"], ["ZPOPMAX", "k"],
    ],
    "hash": [
        ["HGETALL", "k"],
        ["HPTTL", "k", "FIELDS", 1, "a"], ["HSET", "k", "a", 1],
        ["HINCRBY", "k", "a", 1], ["HSCAN", "k", 0], ["HRANDFIELD", "k", -3],
        ["HDEL", "k", "a"],
    ],
    "stream": [
        ["XRANGE", "k", "-", "+"], ["XREVRANGE", "k", "+", "-", "COUNT", 3], ["XINFO", "STREAM", "k", "FULL"],
        ["XADD", "k", "*", "a", 1], ["XREADGROUP", "GROUP", "g", "ann", "STREAMS", "k", ">"], ["XPENDING", "k", "g"],
        ["XREADGROUP", "GROUP", "g", "ann", "STREAMS", "k", 0], ["XAUTOCLAIM", "k", "g", "bob", 0, 0],
        ["XDEL", "k", "1-1", "2-1"], ["XTRIM", "k", "MAXLEN", 1], ["XGROUP", "DESTROY", "k", "g"],
    ],
    "array": [
        ["ARSCAN", "k", 0, 9], ["ARINSERT", "k", 1], ["ARRING", "k", 3, 1, 2], ["AROP", "k", 0, 9, "SUM"],
        ["ARINFO", "k", "FULL"], ["ARDELRANGE", "k", 0, 2], ["ARLASTITEMS", "k", 3],
    ],
    "ReJSON-RL": [
        ["JSON.GET", "k"], ["JSON.TYPE", "k", "$"], ["JSON.OBJKEYS", "k", "$..*"], ["JSON.NUMINCRBY", "k", "$..d", 1],
        ["JSON.ARRLEN", "k", "$..a"], ["JSON.SET", "k", "$.x", "1"], ["JSON.DEL", "k", "$..b"], ["JSON.CLEAR", "k"],
    ],
    "MBbloom--": [["BF.ADD", "k", "x"], ["BF.EXISTS", "k", "y"], ["BF.INFO", "k"], ["BF.CARD", "k"]],
    "MBbloomCF": [["CF.ADD", "k", "x"], ["CF.EXISTS", "k", "y"], ["CF.INFO", "k"], ["CF.DEL", "k", "x"]],
    "CMSk-TYPE": [["CMS.INCRBY", "k", "x", 1], ["CMS.QUERY", "k", "y"], ["CMS.INFO", "k"]],
    "trietype0": [["FT.SUGADD", "k", "x", 1, "INCR"], ["FT.SUGGET", "k", "a", "FUZZY"], ["FT.SUGDEL", "k", "ab"]],
    "TopK-TYPE": [["TOPK.ADD", "k", "x"], ["TOPK.LIST", "k"], ["TOPK.INFO", "k"]],
    "vectorset": [
        ["VSIM", "k", "VALUES", 2, 1, 1, "FILTER", ".a == 1"], ["VADD", "k", "VALUES", 2, 1, 3, "new"], ["VDIM", "k"],
        ["VLINKS", "k", "a", "WITHSCORES"], ["VREM", "k", "a"], ["VREM", "k", "b"], ["VRANDMEMBER", "k", -3],
        ["VEMB", "k", "c"],
    ],
    "TSDB-TYPE": [
        ["TS.INFO", "k", "DEBUG"], ["TS.ADD", "k", 99, 1], ["TS.RANGE", "k", "-", "+", "AGGREGATION", "twa", 9],
        ["TS.ADD", "k", 2, 1], ["TS.DEL", "k", 5, 20], ["TS.GET", "k", "LATEST"],
    ],
    "TDIS-TYPE": [["TDIGEST.ADD", "k", 1], ["TDIGEST.QUANTILE", "k", 0.5], ["TDIGEST.INFO", "k"]],
}  # fmt: skip
_AFTER: list[list[object]] = [
    ["OBJECT", "ENCODING", "k"], ["MEMORY", "USAGE", "k"], ["DUMP", "k"], ["COPY", "k", "copy", "REPLACE"],
    ["SORT", "k", "ALPHA"], ["TYPE", "k"], ["DEL", "k", "copy", "other"],
]  # fmt: skip
_LENGTHS = [
    b"\x00", b"\x01", b"\x3f", b"\x7f\xff", b"\x80\xff\xff\xff\xff", b"\x81" + b"\xff" * 8, b"\x80\x20\x00\x00\x00",
    b"\x81\x7f" + b"\xff" * 7, b"\xc0\x05", b"\xc2\xff\xff\xff\x7f", b"\xc3\x05\x80\x20\x00\x00\x00", b"\xc4", b"\xff",
    b"\xc3\x04\x80\x1f\xff\xff\xff\x00a\xe0\xff\x00",
]  # fmt: skip
"""Encoded RDB lengths: small, at boundaries, absurd, and compressed strings that claim a huge size."""
_NUMBERS = [0, 1, 127, 128, 255, 0xFFFF, 0x7FFFFFFF, 0xFFFFFFFF]


def make_damaged_payload(rng: random.Random, bodies: list[bytes]) -> bytes:
    """Return one of `bodies` with a few mutations, or occasionally random bytes, with a valid footer."""
    if rng.random() < 0.02:
        return seal(rng.randbytes(rng.randrange(1, 60)))
    body = bytearray(rng.choice(bodies))
    for _ in range(rng.choice((1, 1, 1, 2, 4))):
        at = rng.randrange(min(len(body), rng.choice((8, 40, 1 << 20))))
        how = rng.randrange(9)
        if how == 0:
            body[at] = rng.randrange(256)
        elif how == 1:
            body[at] ^= 1 << rng.randrange(8)
        elif how == 2:
            body[at : at + rng.randrange(1, 6)] = rng.choice(_LENGTHS)
        elif how == 3:
            body[at:at] = rng.choice(_LENGTHS)
        elif how == 4:
            del body[at : at + rng.choice((1, 2, 9, 1000))]
        elif how == 5:
            other = rng.choice(bodies)
            start = rng.randrange(len(other))
            body[at:at] = other[start : start + rng.randrange(1, 50)]
        elif how == 6:
            size = rng.choice((2, 4))
            body[at : at + size] = (rng.choice(_NUMBERS) & ((1 << size * 8) - 1)).to_bytes(size, "little")
        elif how == 7:
            body[0] = rng.randrange(32)
        else:
            body[at : at + 4] = body[at : at + 8]
        if not body:
            body = bytearray(b"\0")
    return seal(bytes(body), rng.choice((6, 9, 10, 11, 12, 80)))


def requests_for_type(kind: str) -> list[list[object]]:
    """Return requests that read and modify a value of type `kind` at the key k."""
    return USES.get(kind, []) + _AFTER


def make_restore_request(rng: random.Random, bodies: list[bytes]) -> list[object]:
    """Return a RESTORE request with a damaged copy of one of `bodies`."""
    options: list[object] = rng.choice(([], [], ["IDLETIME", 5], ["FREQ", 7]))
    return ["RESTORE", "k", rng.choice((0, 0, 100000)), make_damaged_payload(rng, bodies), "REPLACE", *options]
