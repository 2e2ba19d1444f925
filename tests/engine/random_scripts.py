"""Generate random client traffic: mostly requests that take the fast path, and some of everything else.

A template is a request in which {name} stands for one or more arguments from `_GENERATORS`.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from hashslot.node.engine import resp
from tests.engine.fake_time import START_MS
from tests.oracle.random_requests import RANDOM_REPLY_COMMANDS, generate_sequence

Args = list[bytes]
ArgGenerator = Callable[[Random], Args]
Step = tuple[str, int, list[bytes]]
"""One step for `player.py`: the name of a method, a number and a list of bytes."""
Script = list[Step]

_TAGS = (b"", b"{a}", b"{b}", b"{c}", b"{d}")
"""Keys with the same hash tag share a slot. Without a tag, each key has its own."""
_KINDS = b"shltzx"
"""The first letter of a key gives its usual type: string, hash, list, set, sorted set or stream."""

_NATIVE = """
GET {s}|GET {s}|SET {s} {text}|SET {s} {text}|SET {s} {int}|SET {s} {text} {setopt}|SET {s} {text} {setopt} {setopt}
MGET {s} {s} {k}|MSET {s} {text} {s} {int}|MSET {s} {int}|STRLEN {s}|GETRANGE {s} {rank} {rank}|SETEX {s} {ttl} {text}
PSETEX {s} {ttl_ms} {text}|SETNX {s} {text}|INCR {s}|INCR {s}|DECR {s}|INCRBY {s} {int}|DECRBY {s} {int}|APPEND {s} {text}
EXISTS {k}|EXISTS {k} {k} {k}|TYPE {k}|TTL {k}|PTTL {k}|DEL {k}|DEL {k} {k}|UNLINK {k}|EXPIRE {k} {ttl}|PERSIST {k}
EXPIRE {k} {ttl} {expopt}|PEXPIRE {k} {ttl_ms}|EXPIREAT {k} {at}|PEXPIREAT {k} {at_ms}|PING|PING {text}
HGET {h} {member}|HGET {h} {member}|HSET {h} {member} {text}|HSET {h} {member} {text} {member} {int}|HSET {h} {member} {int}
HMGET {h} {member} {member}|HEXISTS {h} {member}|HLEN {h}|HGETALL {h}|HKEYS {h}|HVALS {h}|HMSET {h} {member} {text}
HSETNX {h} {member} {text}|HINCRBY {h} {member} {int}|HDEL {h} {member}|HDEL {h} {member} {member}|HINCRBY {h} n 1
LPUSH {l} {text}|LPUSH {l} {text} {text}|RPUSH {l} {text}|RPUSH {l} {int} {text} {text}|LPUSHX {l} {text}|RPUSHX {l} {int}
LPOP {l}|RPOP {l}|LPOP {l} {count}|RPOP {l} {count}|LLEN {l}|LINDEX {l} {rank}|LRANGE {l} {rank} {rank}|LRANGE {l} 0 -1
SADD {t} {member}|SADD {t} {member} {int}|SADD {t} {small}|SADD {t} {int} {int} {int}|SREM {t} {member}|SREM {t} {small}
SISMEMBER {t} {member}|SISMEMBER {t} {small}|SMISMEMBER {t} {member} {small}|SCARD {t}|SMEMBERS {t}|SPOP {t} 1000
ZADD {z} {score} {member}|ZADD {z} {score} {member} {score} {member}|ZADD {z} {zaddopt} {score} {member}
ZADD {z} {small} {small}|ZINCRBY {z} {score} {member}|ZREM {z} {member}|ZSCORE {z} {member}|ZCARD {z}|ZRANK {z} {member}
ZREVRANK {z} {member}|ZRANGE {z} {rank} {rank}|ZRANGE {z} {rank} {rank} WITHSCORES|ZREVRANGE {z} {rank} {rank}
ZRANGE {z} 0 -1|ZRANGE {z} 0 2 REV
XADD {x} * {member} {text}|XADD {x} * a {int} b {text}|XADD {x} MAXLEN {approx} {small} * a {int}|XADD {x} {id} a 1|XLEN {x}
"""

_OTHER = """
OBJECT ENCODING {k}|OBJECT ENCODING {k}|OBJECT REFCOUNT {k}|DUMP {k}|DBSIZE|RENAME {k} {k}
COPY {k} {k} REPLACE|LSET {l} {rank} {text}|LTRIM {l} {rank} {rank}|LREM {l} 1 {text}|LINSERT {l} BEFORE {int} 1
XRANGE {x} - +|XDEL {x} {id}|XTRIM {x} MAXLEN {small}|ZRANGEBYSCORE {z} -inf {score}|ZPOPMIN {z}|SINTER {t} {t}|GETDEL {s}
SETRANGE {s} {small} {text}|SETBIT {s} {small} 1|GETEX {s} EX {ttl}|HINCRBYFLOAT {h} {member} 0.5|RPOPLPUSH {l} {l}
HPEXPIRE {h} {ttl_ms} FIELDS 1 {member}|HTTL {h} FIELDS 1 {member}|SMOVE {t} {t} {member}|SORT {l} ALPHA|TOUCH {k}
EXPIRETIME {k}|ECHO {text}|PUBLISH {channel} {text}|SPUBLISH {channel} {text}|TIME|LASTSAVE|COMMAND COUNT|WAIT 0 {small}
"""

_STATES = """
MULTI|MULTI|EXEC|EXEC|EXEC|DISCARD|WATCH {k}|WATCH {k} {k}|UNWATCH|SELECT {db}|SELECT 0|HELLO {proto}|HELLO 3
CLIENT REPLY {reply}|CLIENT REPLY ON|CLIENT REPLY ON|RESET|BLPOP {l} {l} {wait}|BRPOP {l} {wait}|BZPOPMIN {z} {wait}
BLMOVE {l} {l} LEFT RIGHT {wait}|XREAD BLOCK {small} STREAMS {x} $|SUBSCRIBE {channel}|UNSUBSCRIBE|PSUBSCRIBE c*
PUNSUBSCRIBE|RESET|ASKING|READONLY|READWRITE|CONFIG SET {limit} {small}|CONFIG SET {limit} 128
CONFIG SET notify-keyspace-events {events}|CLIENT SETNAME {letter}|CLIENT GETNAME|CLIENT NO-TOUCH {onoff}|CLIENT ID
FLUSHDB|SWAPDB 0 1|MOVE {k} {db}|OBJECT FREQ {k}|CONFIG SET slowlog-max-len {small}|QUIT|CLIENT PAUSE {small} WRITE
CLIENT UNPAUSE
"""

_CLUSTER = """
CLUSTER SETSLOT {slot} MIGRATING bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb|CLUSTER SETSLOT {slot} STABLE|CLUSTER KEYSLOT {k}
CLUSTER SETSLOT {slot} IMPORTING bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb|CLUSTER COUNTKEYSINSLOT {slot}|ASKING|ASKING
CLUSTER SETSLOT {slot} NODE aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa|CONFIG SET cluster-slot-stats-enabled {yesno}
"""

_TEXTS = (
    b"", b"a", b"abc", b"12", b"-7", b"3.5", b"007", b"-0", b"+1", b"x" * 44, b"x" * 45, b"y" * 64, b"y" * 65, b"\0\xff\r\n",
    b"a\r\nb", b"9223372036854775807", b"9223372036854775808", b"-9223372036854775808", b"z" * 300, b"0", b"1", b"value:10",
)  # fmt: skip
_LONG = b"0123456789abcdef" * 600
_MEMBERS = tuple(b"m%d" % at for at in range(12)) + (b"", b"5", b"17", b"\0", b"w" * 64, b"w" * 65, b"-3")
_LIMITS = (
    b"hash-max-listpack-entries", b"hash-max-listpack-value", b"set-max-intset-entries", b"set-max-listpack-entries",
    b"set-max-listpack-value", b"zset-max-listpack-entries", b"zset-max-listpack-value", b"list-max-listpack-size",
    b"stream-node-max-entries",
)  # fmt: skip
_BAD_ARGUMENTS = (
    b"x", b"", b"-1", b"1.5", b"0", b"9223372036854775807", b"9223372036854775808", b"nan", b"(", b"3 ", b"NX", b"GET", b"*",
)  # fmt: skip
"""None of these makes a server allocate much: as offsets and counts they are either rejected or small."""
_EXCLUDED_COMMANDS = ("CARRY", "KEYS", "MULTI", "EXEC", "DISCARD")
"""CARRY is not a command, the order of KEYS is unspecified, and transactions come from the templates here."""


def _random_text(random: Random) -> Args:
    return [_LONG[: random.randrange(len(_LONG))] if random.random() < 0.02 else random.choice(_TEXTS)]


def _random_int(random: Random) -> Args:
    return [b"%d" % random.choice((random.randrange(-9, 30), random.randrange(300), 40000, 1 << 40, -(1 << 62)))]


def _one_of(text: str) -> ArgGenerator:
    """Return a generator that picks one of the choices in `text`.

    They are separated by "/", and each is zero or more arguments.
    """
    choices = [one.encode().split() for one in text.split("/")]
    return lambda random: random.choice(choices)


_GENERATORS: dict[str, ArgGenerator] = {
    "text": _random_text, "int": _random_int, "member": lambda random: [random.choice(_MEMBERS)],
    "small": lambda random: [b"%d" % random.randrange(40)], "rank": lambda random: [b"%d" % random.randrange(-6, 9)],
    "count": _one_of("0/1/2/3/100"), "ttl": _one_of("1/2/5/60/0/-1/9000"), "ttl_ms": _one_of("1/200/1500/5000/0/-1/90000"),
    "at": lambda random: [b"%d" % (START_MS // 1000 + random.randrange(99))],
    "at_ms": lambda random: [b"%d" % (START_MS + random.randrange(99_000))],
    "score": _one_of("0/1/2/3/-1/2.5/0.1/1e20/inf/-inf/7/8/3.0/1e-7"), "zaddopt": _one_of("NX/XX/GT/LT/CH/INCR/XX CH"),
    "setopt": _one_of("NX/XX/GET/KEEPTTL/EX 2/PX 1500/ex 60/EXAT 1700000009/PXAT 1700000009999/EX 0"),
    "expopt": _one_of("NX/XX/GT/LT"), "id": lambda random: [b"%d-%d" % (random.randrange(9), random.randrange(3))],
    "db": _one_of("0/1/2/16"), "proto": _one_of("2/3/4"), "reply": _one_of("OFF/SKIP"), "wait": _one_of("0/0.1/1/-1"),
    "channel": _one_of("c1/c2/{a}c"), "events": _one_of("AKE/KE$lg/AKEnm/Ex/KEA"), "approx": _one_of("/=/~"),
    "limit": lambda random: [random.choice(_LIMITS)], "letter": _one_of("n/m"), "onoff": _one_of("ON/OFF/OFF"),
    "yesno": _one_of("yes/no/no"), "slot": _one_of("15495/3300/7365/11298"),
}  # fmt: skip


def _parse_templates(table: str) -> list[list[bytes | str]]:
    """Parse a table of templates into lists in which a str names a generator and bytes are literal."""
    return [
        [word[1:-1] if word[0] == "{" else word.encode() for word in one.split()]
        for line in table.strip().splitlines()
        for one in line.split("|")
    ]


_COMMON_TEMPLATES = [_parse_templates(_NATIVE)] * 12 + [_parse_templates(_OTHER)]
_STATE_TEMPLATES = [_parse_templates(_STATES)]
_CLUSTER_TEMPLATES = [*_STATE_TEMPLATES, _parse_templates(_CLUSTER)]
_HIGH_STATE_CHANGE_RATE = 0.05
_LIMIT_TEMPLATES = _parse_templates("CONFIG SET {limit} {count}|CONFIG SET {limit} 128")


class RequestGenerator:
    """Generates random requests. If `clustered`, they include cluster commands."""

    def __init__(self, random: Random, *, clustered: bool) -> None:
        self._random = random
        self._states = _CLUSTER_TEMPLATES if clustered else _STATE_TEMPLATES
        self._state_change_rate = random.choice((0.0, 0.004, 0.004, _HIGH_STATE_CHANGE_RATE))
        """The share of requests that change the state of the client or the node."""
        self._limit_change_rate = random.choice((0.0, 0.0, 0.0, 0.05))
        """The share of requests that change the size limits of existing small collections."""
        self._tags = random.choice((_TAGS[1:], _TAGS[1:2], _TAGS, _TAGS))
        self._rare: list[Args] = []

    def generate(self, count: int) -> list[Args]:
        """Return `count` requests of one client. If state changes are rare, each is undone soon afterwards."""
        random, requests = self._random, []
        odd_for = 0
        for _ in range(count):
            if random.random() < self._limit_change_rate:
                requests.append(self._fill_template(_LIMIT_TEMPLATES))
            if random.random() < self._state_change_rate:
                requests.append(self._fill_template(random.choice(self._states)))
                odd_for = random.randrange(2, 12)
                continue
            requests.append(
                self._next_oracle_request()
                if random.random() < 0.02
                else self._fill_template(random.choice(_COMMON_TEMPLATES))
            )
            odd_for -= 1
            if not odd_for and self._state_change_rate < _HIGH_STATE_CHANGE_RATE:
                requests += self._reset_requests()
        return (
            requests + self._reset_requests()
            if odd_for > 0 and self._state_change_rate < _HIGH_STATE_CHANGE_RATE
            else requests
        )

    def _reset_requests(self) -> list[Args]:
        """Return requests that put the client and the node back on the fast path."""
        again = [[b"EXEC"], [b"RESET"], [b"HELLO", self._random.choice((b"2", b"3"))]]
        return [*again, [b"CONFIG", b"SET", b"cluster-slot-stats-enabled", b"no"]]

    def _fill_template(self, table: list[list[bytes | str]]) -> Args:
        random, request = self._random, []
        tag = random.choice(self._tags) if random.random() < 0.8 else None
        for word in random.choice(table):
            if isinstance(word, bytes):
                request.append(word)
            elif len(word) == 1:
                request.append(self._random_key(word, random.choice(self._tags) if tag is None else tag))
            else:
                request += _GENERATORS[word](random)
        return _mutate_request(random, request) if random.random() < 0.03 else request

    def _random_key(self, kind: str, tag: bytes) -> bytes:
        """Return a key that usually has the type `kind`."""
        random = self._random
        letter = ord(kind) if kind != "k" and random.random() < 0.95 else random.choice(_KINDS)
        return b"%c%d%b" % (letter, random.randrange(5), tag)

    def _next_oracle_request(self) -> Args:
        """Return a request for any command, from the generator in `tests/oracle`."""
        if not self._rare:
            drawn = [
                words for words in generate_sequence(self._random, 50, newer="valkey") if words[0] not in _EXCLUDED_COMMANDS
            ]
            self._rare = [[one if isinstance(one, bytes) else str(one).encode() for one in words] for words in drawn]
        return self._rare.pop()


def _mutate_request(random: Random, request: Args) -> Args:
    """Return `request` with one argument repeated, removed or replaced, or with its name in another case."""
    kind = random.randrange(4)
    if kind == 0 or len(request) == 1:
        return [random.choice((bytes.lower, bytes.title))(request[0]), *request[1:]]
    if request[0].decode() in RANDOM_REPLY_COMMANDS:  # With another count, the reply would be random.
        return request
    if kind == 1:
        return [*request, random.choice(_BAD_ARGUMENTS)]
    at = random.randrange(1, len(request))
    return request[:at] + ([random.choice(_BAD_ARGUMENTS)] if kind == 2 else []) + request[at + 1 :]


# Encoding and chunking ------------------------------------------------------------------------------------------------

_IRREGULAR_INPUT = (
    b"\r\n", b"*0\r\n", b"*-1\r\n", b"PING\r\n", b"get s1\r\n", b"SET s1 'a b'\r\n", b"*1\r\n$4\r\nPINGxy",
    b"*1\rx$4\ryPING\r\n", b"*3\r\n$3\r\nSET\r\n$2\r\ns1\r\n$1\r\nvxy",
)  # fmt: skip
_PROTOCOL_ERRORS = (
    b"*x\r\n", b"*1\r\n:1\r\n", b"*1\r\n$-1\r\n", b"ECHO 'a\r\n", b"*99999999999\r\n", b"*1\r\n$99999999999\r\n",
    b"*2\r\n$3\r\nGET\r\n$x\r\n",
)  # fmt: skip


def _encode_with_noise(random: Random, request: Args) -> list[bytes]:
    """Encode a request. Occasionally put irregular input before it, or a protocol error that ends the
    connection after it.
    """
    data = resp.encode_request(request)
    luck = random.random()
    if luck < 0.002:
        return [random.choice(_IRREGULAR_INPUT), data]
    return [data, random.choice(_PROTOCOL_ERRORS)] if luck < 0.0022 else [data]


def _generate_chunks(random: Random, draw: Callable[[int], list[Args]]) -> list[list[bytes]]:
    """Generate requests and split them into chunks at random positions.

    Each chunk is a list of requests or partial requests.
    """
    count = random.choice((1, 1, 5, 40, 200))
    chunks: list[list[bytes]] = [[]]
    cut = random.choice((0.0, 0.0, 1 / count, 0.1))
    for request in draw(count):
        for data in _encode_with_noise(random, request):
            if random.random() < cut:
                at = random.randrange(len(data))
                chunks[-1].append(data[:at])
                chunks.append([data[at:]])
            else:
                chunks[-1].append(data)
    return chunks


def generate_script(seed: str) -> Script:
    """Return a random script in which several clients take turns."""
    random = Random(seed)
    clustered = random.random() < 0.3
    clients = random.randint(1, 4)
    requests = RequestGenerator(random, clustered=clustered)
    left: list[list[list[bytes]]] = [[] for _ in range(clients)]
    time_slice_factor = 0 if clients == 1 and random.random() < 0.5 else 1 << 20
    steps: list[Step] = [("cluster" if clustered else "standalone", time_slice_factor, [])]
    if random.random() < 0.4:
        steps.append(("replica", 0, []))
    if random.random() < 0.2:
        steps.append(("listener", 0, []))
    for _ in range(random.choice((10, 30, 200))):
        if random.random() < 0.1:
            steps.append(("advance", random.choice((1, 10, 100, 700, 3000)), []))
        if random.random() < 0.05:
            steps.append(("scan", 0, []))
        client = random.randrange(clients)
        left[client] = left[client] or _generate_chunks(random, requests.generate)
        steps.append(("send", client, left[client].pop(0)))
    return [*steps, ("advance", 100, []), ("scan", 0, []), ("end", 0, [])]
