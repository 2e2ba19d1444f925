"""Application mixes: the few requests that an application sends for one step of its work.

Arguments are separated by spaces. Keys that one request or transaction uses together have a hash tag, so that each mix
also runs in cluster mode.
"""

import hashlib
import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

USERS = 2000
DOCUMENT = json.dumps(
    {
        "order": 1042,
        "customer": "Grace",
        "labels": ["gift", "express"],
        "lines": [{"sku": n, "net": 4.25} for n in range(6)],
    },
    separators=(",", ":"),
)

SCRIPTS = {
    "release": """
        if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
        return redis.call('DEL', KEYS[1])""",
    "bucket": """
        local function clamp(value, limit) return math.max(0, math.min(value, limit)) end
        local now, capacity = tonumber(ARGV[1]), 50
        local state = redis.call('HMGET', KEYS[1], 'level', 'updated')
        local level = clamp((tonumber(state[1]) or capacity) + (now - (tonumber(state[2]) or now)) / 4096, capacity)
        local allowed = level >= 1
        redis.call('HSET', KEYS[1], 'level', allowed and level - 1 or level, 'updated', now)
        redis.call('PEXPIRE', KEYS[1], 600000)
        return {allowed and 1 or 0, math.floor(level)}""",
    "loop": """
        for hour = 1, 10 do redis.call('HINCRBY', KEYS[1], 'hour:' .. hour, hour) end
        return redis.call('HGETALL', KEYS[1])""",
    "cjson": """
        local order = cjson.decode(ARGV[1])
        order.paid = true
        redis.call('SET', KEYS[1], cjson.encode(order))
        return #order.lines""",
    "cmsgpack": """
        local packed = cmsgpack.pack({ARGV[1], 'resize', {retries = 5, backoff = 250}, ARGV[2]})
        local job = cmsgpack.unpack(packed)
        return {#packed, job[1], job[3].backoff}""",
}
SHA = {name: hashlib.sha1(text.encode()).hexdigest() for name, text in SCRIPTS.items()}
FUNCTIONS = """#!lua name=stock
redis.register_function('reserve', function(keys, args)
    local reserved = redis.call('HINCRBY', keys[1], args[1], 1)
    if reserved > 3 then redis.call('HDEL', keys[1], args[1]) end
    return reserved
end)"""


_WEEK = " ".join(f"{{visitors}}:{day}" for day in range(7))


def _add_daily_visitors() -> list[str]:
    return [f"PFADD {key} " + " ".join(f"{day}:{n}" for n in range(20_000)) for day, key in enumerate(_WEEK.split())]


def _sort_elements(reply: Any) -> object:
    return sorted(reply) if isinstance(reply, list) else reply


@dataclass(frozen=True)
class Mix:
    """One workload.

    Attributes:
        summary: What a step does, for the table.
        step: Returns the requests of step `i`.
        setup: Returns the requests that create the data and prepare the connection.
        normalize: Returns the part of a reply that must be the same on all servers.
        peer_setup, peer_step: The request that a second client sends at the start, and before each step. With either,
            that client must receive one reply or message per step.
    """

    summary: str
    step: Callable[[int], Sequence[str]]
    setup: Callable[[], Sequence[str]] = tuple
    normalize: Callable[[Any], object] | None = None
    peer_setup: str = ""
    peer_step: str = ""


def _locate(number: int) -> str:
    """Return the longitude and latitude of a point in a grid of 100 by 100, about 400 m apart."""
    return f"{2.1 + number % 100 * 0.0055:.4f} {48.7 + number // 100 % 100 * 0.0037:.4f}"


MIXES = {
    "cache": Mix("SET EX, GET; 200 B", lambda i: [f"SET page:{i % USERS} {'v' * 200} EX 900", f"GET page:{i * 7 % USERS}"]),
    "cache-16k": Mix(
        "SET EX, GET; 16 KiB", lambda i: [f"SET page:{i % 200} {'v' * 16384} EX 900", f"GET page:{i * 7 % 200}"]
    ),
    "client-cache": Mix(
        "GET, SET with CLIENT TRACKING",
        lambda i: [f"GET price:{i % USERS}", f"SET price:{i * 7 % USERS} {i}"],
        setup=lambda: ["HELLO 3", "CLIENT TRACKING ON NOLOOP"],
    ),
    "session": Mix(
        "HSET of 300 B, PEXPIRE, HEXISTS, HGETALL",
        lambda i: [
            f"HSET session:{i % USERS} user {i} state {'s' * 300}",
            f"PEXPIRE session:{i % USERS} 900000",
            f"HEXISTS session:{i % USERS} user",
            f"HGETALL session:{i % USERS}",
        ],
        normalize=_sort_elements,
    ),
    "metrics": Mix(
        "INCRBYFLOAT, HINCRBYFLOAT, EXPIRE NX",
        lambda i: [
            f"INCRBYFLOAT sum:{i % 100} 0.25",
            f"HINCRBYFLOAT day:{i % 100} f{i % 7} 1.5",
            f"EXPIRE day:{i % 100} 900 NX",
        ],
    ),
    "multi-counter": Mix(
        "INCR, EXPIRE in MULTI", lambda i: ["MULTI", f"INCR hits:{i % USERS}", f"EXPIRE hits:{i % USERS} 900", "EXEC"]
    ),
    "watch": Mix(
        "WATCH, GET, SET in MULTI",
        lambda i: [f"WATCH stock:{i % USERS}", f"GET stock:{i % USERS}", "MULTI", f"SET stock:{i % USERS} {i}", "EXEC"],
    ),
    "sliding-window": Mix(
        "ZREMRANGEBYSCORE, ZADD, ZCARD, EXPIRE in MULTI",
        lambda i: [
            "MULTI",
            f"ZREMRANGEBYSCORE window:{i % 40} -inf ({i - 800}",
            f"ZADD window:{i % 40} {i} call:{i}",
            f"ZCARD window:{i % 40}",
            f"EXPIRE window:{i % 40} 900",
            "EXEC",
        ],
    ),
    "lock": Mix(
        "SET NX PX, a script that releases it",
        lambda i: [f"SET lock:{i % USERS} owner:{i} NX PX 90000", f"EVALSHA {SHA['release']} 1 lock:{i % USERS} owner:{i}"],
    ),
    "lua-bucket": Mix("a token bucket with three calls", lambda i: [f"EVALSHA {SHA['bucket']} 1 bucket:{i % USERS} {i}"]),
    "lua-loop": Mix("ten HINCRBY in a loop, HGETALL", lambda i: [f"EVALSHA {SHA['loop']} 1 hours:{i % USERS}"]),
    "lua-cjson": Mix("decode, encode and SET 200 B", lambda i: [f"EVALSHA {SHA['cjson']} 1 order:{i % USERS} {DOCUMENT}"]),
    "lua-cmsgpack": Mix("pack and unpack a job", lambda i: [f"EVALSHA {SHA['cmsgpack']} 0 {i} {DOCUMENT}"]),
    "function": Mix("FCALL with one or two calls", lambda i: [f"FCALL reserve 1 cart:{i % 100} sku:{i % 3}"]),
    "queue": Mix(
        "LPUSH, BLMOVE, LREM; 200 B",
        lambda i: [
            f"LPUSH {{q}}:ready {i}{DOCUMENT}",
            "BLMOVE {q}:ready {q}:taken RIGHT LEFT 5",
            f"LREM {{q}}:taken 1 {i}{DOCUMENT}",
        ],
    ),
    "blocked-worker": Mix(
        "LPUSH to a client in BRPOP", lambda i: [f"LPUSH jobs {i}{DOCUMENT}"], normalize=bool, peer_step="BRPOP jobs 30"
    ),
    "delayed-jobs": Mix(
        "ZADD, ZRANGEBYSCORE, ZREM; 5,000 members",
        lambda i: [f"ZADD due {i} job:{i}", f"ZRANGEBYSCORE due 0 {i} LIMIT 0 1", f"ZREM due job:{i}"],
        setup=lambda: [f"ZADD due {2_000_000_000 + n} future:{n}" for n in range(5000)],
    ),
    "stream-group": Mix(
        "XADD MAXLEN, XREADGROUP, XACK",
        lambda i: [
            f"XADD orders MAXLEN ~ 1000 {i + 1}-0 order {DOCUMENT}",
            "XREADGROUP GROUP billing worker COUNT 1 STREAMS orders >",
            f"XACK orders billing {i + 1}-0",
        ],
        setup=lambda: ["XGROUP CREATE orders billing $ MKSTREAM"],
    ),
    "pubsub": Mix("PUBLISH to one subscriber", lambda i: [f"PUBLISH room {DOCUMENT}"], peer_setup="SUBSCRIBE room"),
    "notifications": Mix(
        "SET with a keyspace subscriber",
        lambda i: [f"SET flag:{i % USERS} {i}"],
        setup=lambda: ["CONFIG SET notify-keyspace-events K$"],
        peer_setup="PSUBSCRIBE __keyspace@0__:flag:*",
    ),
    "leaderboard": Mix(
        "ZINCRBY, ZREVRANK, top ten; 20,000 members",
        lambda i: [
            f"ZINCRBY scores 11 player:{i * 37 % 20000}",
            f"ZREVRANK scores player:{i * 37 % 20000}",
            "ZREVRANGE scores 0 9 WITHSCORES",
        ],
        setup=lambda: [f"ZADD scores {n} player:{n}" for n in range(20000)],
    ),
    "feed": Mix(
        "LPUSH, LTRIM, LRANGE",
        lambda i: [f"LPUSH feed:{i % 10} story:{i}", f"LTRIM feed:{i % 10} 0 99", f"LRANGE feed:{i % 10} 0 9"],
    ),
    "tags": Mix(
        "SINTER, SMEMBERS; 100 members",
        lambda i: [f"SINTER {{tag}}:{i % 20} {{tag}}:{(i + 3) % 20}", f"SMEMBERS {{tag}}:{i % 20}"],
        setup=lambda: [f"SADD {{tag}}:{n % 20} item:{n * 11 % 307}" for n in range(2000)],
        normalize=_sort_elements,
    ),
    "geo": Mix(
        "GEOADD, GEOSEARCH; 10,000 members",
        lambda i: [
            f"GEOADD taxis {_locate(i * 13)} taxi:{i * 13 % 10000}",
            f"GEOSEARCH taxis FROMLONLAT {_locate(i * 29)} BYRADIUS 1 km ASC COUNT 10",
        ],
        setup=lambda: [f"GEOADD taxis {_locate(n)} taxi:{n}" for n in range(10000)],
        normalize=lambda reply: reply and (len(reply), reply[0]),  # Members at the same distance have no defined order.
    ),
    "visitors": Mix(
        "PFADD, SETBIT, PFCOUNT",
        lambda i: [f"PFADD visitors:{i % 10} user:{i}", f"SETBIT active {i * 19 % 100_000} 1", f"PFCOUNT visitors:{i % 10}"],
    ),
    "weekly-visitors": Mix("PFCOUNT of 7 dense keys", lambda i: [f"PFCOUNT {_WEEK}"], _add_daily_visitors),
    "merge-visitors": Mix("PFMERGE of 7 dense keys", lambda i: [f"PFMERGE {{visitors}}:week {_WEEK}"], _add_daily_visitors),
    "scan": Mix(
        "SCAN MATCH COUNT 100; 10,000 keys",
        lambda i: ["SCAN 0 MATCH user:1* COUNT 100"],
        setup=lambda: [f"SET user:{n} 1" for n in range(10000)],
        normalize=len,  # Each server has its own order and cursors.
    ),
}
