"""Generate the settings and requests of `round_trip.py`: those of the differential test, and every other kind of write."""

from random import Random

from hashslot.node.assembly.node import Node
from hashslot.node.commands.common import build_save_options
from hashslot.node.persistence.payload import dump
from tests.support.engines.request_templates import GENERATORS, Args, parse_templates

_SETTINGS = {
    "appendfsync": "always everysec no", "aof-use-rdb-preamble": "yes no", "aof-timestamp-enabled": "yes no",
    "rdbcompression": "yes no", "auto-aof-rewrite-min-size": "64mb 64mb 4kb", "no-appendfsync-on-rewrite": "yes no",
    "lazyfree-lazy-expire": "yes no", "maxmemory-policy": "noeviction noeviction allkeys-lfu volatile-lru",
    "hash-max-listpack-entries": "0 4 512", "hash-max-listpack-value": "8 64 9000", "list-max-listpack-size": "1 5 -1 -2",
    "list-compress-depth": "0 1", "set-max-intset-entries": "0 4 512", "set-max-listpack-entries": "0 4 128",
    "zset-max-listpack-entries": "0 4 128", "zset-max-listpack-value": "8 64", "hll-sparse-max-bytes": "0 40 3000",
    "stream-node-max-entries": "1 3 100", "stream-node-max-bytes": "64 4096", "dump-payload-format": "valkey redis",
}  # fmt: skip
_RENAMED = "SET DEL UNLINK FLUSHDB FLUSHALL SELECT MULTI EXEC HSET HDEL PEXPIREAT SREM ZADD XADD XCLAIM RESTORE FUNCTION"
_MORE_WRITES = parse_templates("""
JSON.SET {j} $ {json}|JSON.SET {j} $ {document}|JSON.SET {j} $ {document}|JSON.MSET {j} $.n {int} {j} $.k1 {json}
JSON.MERGE {j} $ {json}|JSON.FORGET {j} $..k0|JSON.CLEAR {j} $.a|JSON.ARRINSERT {j} $.a 0 {int}|JSON.ARRPOP {j} $.a
JSON.ARRTRIM {j} $.a 1 2|JSON.NUMINCRBY {j} $.n {score}|JSON.NUMMULTBY {j} $.n 1.1|JSON.TOGGLE {j} $.b
JSON.STRAPPEND {j} $.s "é"|BF.RESERVE {b} 0.01 4|BF.ADD {b} {member}|BF.MADD {b} {members}|BF.INSERT {b} ITEMS {members}
CF.RESERVE {c} 8 EXPANSION 2|CF.ADD {c} {member}|CF.ADDNX {c} {member}|CF.INSERT {c} ITEMS {members}|CF.DEL {c} {member}
CMS.INITBYDIM {m} 9 3|CMS.INCRBY {m} {member} {small}|CMS.MERGE {m} 2 {m} {m}|TOPK.RESERVE {o} 3 4 2 0.9
TOPK.ADD {o} {members}|TOPK.INCRBY {o} {member} 7|TDIGEST.CREATE {d}|TDIGEST.ADD {d} {numbers}|TDIGEST.RESET {d}
TDIGEST.MERGE {d} 1 {d}|VADD {v} VALUES 2 {small} 1 {member}|VADD {v} VALUES 2 1 {small} {member}|VREM {v} {member}
VSETATTR {v} {member} {document}|ARMSET {r} {offset} {text} {small} {int}|ARINSERT {r} {text}|ARRING {r} 5 {text}
TS.ADD {w} * {score}|TS.ADD {w} {offset} {small} ON_DUPLICATE SUM|TS.MADD {w} * 1 {w} {offset} 2|TS.INCRBY {w} {small}
TS.CREATERULE {w} {w} AGGREGATION std.p 9|TS.DEL {w} {small} {offset}|TS.ALTER {w} CHUNK_SIZE 48 LABELS a {letter}
XADD {x} IDMP {letter} {small} * a 1|XADD {x} IDMPAUTO {letter} * a {small}|SADD {t} {members}|SPOP {t}|SPOP {t} {count}
SELECT {db}|SELECT 0|SELECT 0|MOVE {k} {db}|COPY {k} {k} DB {db} REPLACE|SWAPDB 0 {db}|PEXPIRE {k} {ttl_ms}|RENAME {k} {k}
FUNCTION LOAD REPLACE {library}|FUNCTION LOAD {library}|FUNCTION DELETE own1|SORT {l} ALPHA STORE {l}
ZADD {e} 0 {member} 0 {member} 0 {member}|ZREMRANGEBYLEX {e} {lex} {lex}|ZRANGESTORE {e} {e} {lex} {lex} BYLEX
""")
_FLUSHES = parse_templates("FLUSHALL|FLUSHDB|FLUSHALL ASYNC|FUNCTION FLUSH")
_GENERATORS = {
    **GENERATORS,
    "document": lambda random: [b'{"a":[1,2.5,null,4],"n":%d,"b":true,"s":""}' % random.randrange(9)],
    "library": lambda random: [
        b"#!lua name=own%d\nredis.register_function('own%d', function() return %d end)"
        % (*[random.randrange(3)] * 2, random.randrange(9))
    ],
}

RESTRICTED_PREFIX = b"{a}restricted:"
"""Starts the keys that are written under `redis.set_repl`. The targets and a serial number follow."""
_RESTRICTING_SCRIPT = b"""
local at = 1
while at <= #ARGV do
    local count = tonumber(ARGV[at + 1])
    redis.set_repl(tonumber(ARGV[at]))
    redis.pcall(unpack(ARGV, at + 2, at + 1 + count))
    at = at + count + 2
end"""


def generate_settings(random: Random) -> dict[str, str]:
    """Return a value for each setting that affects how data is stored."""
    return {name: random.choice(values.split()) for name, values in _SETTINGS.items()}


def generate_renames(random: Random) -> list[tuple[str, str]]:
    """Return `rename-command` pairs, which rename, disable or swap commands. Half of the results are empty."""
    if random.random() < 0.5:
        return []
    names = random.sample(_RENAMED.lower().split(), 5)
    renames = [(name, "" if random.random() < 0.2 and name not in ("multi", "exec") else f"my{name}") for name in names]
    return renames + [("lpush", "spare"), ("rpush", "lpush"), ("spare", "rpush")] * random.randrange(2)


def drop_unspecified(requests: list[Args]) -> list[Args]:
    """Return `requests` without the writes by lexicographic range, which are specified only if all scores are equal.

    Otherwise their result depends on the encoding, in Redis too. `generate_writes` has them for keys of their own.
    """
    return [args for args in requests if not {b"ZREMRANGEBYLEX", b"BYLEX"} & set(map(bytes.upper, args))]


def generate_writes(random: Random) -> list[Args]:
    """Return some of the writes that the differential test lacks, because they are rare or random."""
    return [
        [arg for word in random.choice(_FLUSHES if random.random() < 0.003 else _MORE_WRITES) for arg in _fill(random, word)]
        for _ in range(random.choice((1, 10, 60)))
    ]


def _fill(random: Random, word: bytes | str) -> Args:
    if isinstance(word, bytes):
        return [word]
    if len(word) > 1:
        return _GENERATORS[word](random)
    return [b"%c%d{a}" % (ord(random.choice("shltzxjbcmodvr") if word == "k" else word), random.randrange(2))]


def generate_restore(random: Random, node: Node) -> list[Args]:
    """Return a RESTORE of one of the values in `node` under another name, or nothing if database 0 is empty."""
    items = sorted((item for keys in node.databases[0].slots if keys for item in keys.items()), key=lambda item: item[0])
    if not items:
        return []
    key, value = random.choice(items)
    ttl_ms = random.choice((b"0", b"50", b"9000"))
    return [[b"RESTORE", key[:1] + b"1{a}", ttl_ms, dump(value, build_save_options(node.config)), b"REPLACE"]]


def generate_restricting_script(random: Random, serial: int, requests: list[Args]) -> Args:
    """Return an EVAL that runs `requests` for all targets. Between them it writes and reads for only some targets.

    Those writes have keys of their own, so that the other keys must be the same everywhere. The reads may expire keys.
    """
    calls: list[tuple[int, Args]] = []
    for request in [*requests, None]:
        targets = random.randrange(4)
        calls.append((targets, [b"INCR", b"%b%d:%d" % (RESTRICTED_PREFIX, targets, serial)]))
        if request is not None:
            calls += [(targets, [b"EXISTS", *request[1:2]]), (3, request)]
    args = [arg for targets, call in calls for arg in (b"%d" % targets, b"%d" % len(call), *call)]
    return [b"EVAL", _RESTRICTING_SCRIPT, b"0", *args]
