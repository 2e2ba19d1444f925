"""A generator of random requests for all data types over a few keys, used by `test_sequences.py`.

A template is a request in which each {name} is a placeholder for one or more arguments from `_PLACEHOLDERS`. Keys
usually have the type that the command expects. Occasionally an argument is replaced with an invalid one, added or
dropped.
"""

import random
from collections.abc import Callable

Request = list[object]

_KEYS = {
    "str": "s t b", "hll": "p q", "list": "l m", "set": "e f", "zset": "z y", "geo": "g", "hash": "h i",
    "stream": "x w", "array": "r",
}  # fmt: skip
_ALL_KEYS = " ".join(_KEYS.values()).split()
_INVALID_ARGUMENTS = (
    "x",
    "",
    "-1",
    "1.5",
    "0",
    "9223372036854775807",
    "9223372036854775808",
    "nan",
    "(",
    "3 ",
    "LIMIT",
    "GET",
)
"""None of these makes a server allocate much memory: as offsets and counts they are rejected or small."""

_TEMPLATES: dict[str, str] = {
    "str": """
        SET {str} {text} {setopt}|SET {str} {text}|SETNX {str} {text}|GET {str}|GETSET {str} {text}|GETDEL {str}
        APPEND {str} {text}|STRLEN {str}|GETRANGE {str} {rank} {rank}|SETRANGE {str} {small} {text}|INCR {str}
        INCRBY {str} {int}|DECRBY {str} {int}|INCRBYFLOAT {str} {score}|MGET {str} {str} {any}|MSET {str} {text} {str} 7
        MSETNX {str} {text} {str} 1|LCS {str} {str} {lcs}|GETEX {str} {getexopt}|SUBSTR {str} {rank} {rank}|DECR {str}
        SETBIT {str} {small} {bit}|GETBIT {str} {small}|BITCOUNT {str} {rank} {rank} {unit}|BITCOUNT {str}
        BITPOS {str} {bit} {rank} {rank} {unit}|BITPOS {str} {bit}|BITOP {bitop} {str} {str} {str}|BITOP NOT {str} {str}
        BITFIELD {str} {bitfield} {bitfield}|BITFIELD_RO {str} GET u8 {small} GET i5 #2|SETEX {str} 1000 {text}
    """,
    "hll": """
        PFADD {hll} {member} {member}|PFADD {hll} {member}|PFCOUNT {hll}|PFCOUNT {hll} {hll}|PFMERGE {hll} {hll} {hll}
        PFADD {hll}|STRLEN {hll}|PFDEBUG ENCODING {hll}
    """,
    "list": """
        LPUSH {list} {text} {text}|RPUSH {list} {text}|RPUSH {list} {text} {text} {text}|LPUSHX {list} {text}
        RPUSHX {list} {text}|LPOP {list}|RPOP {list} {count}|LLEN {list}|LRANGE {list} {rank} {rank}
        LINDEX {list} {rank}|LSET {list} {rank} {text}|LINSERT {list} {side} {text} {text}|LREM {list} {rank} {text}
        LTRIM {list} {rank} {rank}|LPOS {list} {text} {lposopt}|LMOVE {list} {list} {end} {end}|RPOPLPUSH {list} {list}
        LMPOP 2 {list} {list} {end} COUNT {count}|LMPOP 1 {list} {end}|SORT {list} ALPHA {sortopt}|SORT {list} {sortopt}
        SORT {list} ALPHA STORE {list}|SORT_RO {list} ALPHA|SORT {list} BY w_* GET # GET k_* ALPHA
    """,
    "set": """
        SADD {set} {member} {member}|SADD {set} {int} {int}|SADD {set} {int}|SREM {set} {member} {int}|SCARD {set}
        SISMEMBER {set} {member}|SMISMEMBER {set} {int} {member}|SMEMBERS {set}|SMOVE {set} {set} {int}
        SINTER {set} {set}|SUNION {set} {set}|SDIFF {set} {set}|SINTERSTORE {set} {set} {set}|SDIFFSTORE {set} {set}
        SUNIONSTORE {set} {set} {set}|SINTERCARD 2 {set} {set} LIMIT {count}|SPOP {set} 1000|SRANDMEMBER {set} 1000
        SPOP {set} 0|SSCAN {set} 0 COUNT 1000|SORT {set} ALPHA|SORT {set} ALPHA DESC STORE {list}
    """,
    "zset": """
        ZADD {zset} {score} {member} {score} {member}|ZADD {zset} {zaddopt} {score} {member}|ZADD {zset} 1 {member}
        ZADD {zset} {zaddopt} {zaddopt} {score} {member}|ZINCRBY {zset} {score} {member}|ZREM {zset} {member} {member}
        ZCARD {zset}|ZSCORE {zset} {member}|ZMSCORE {zset} {member} {member}|ZRANK {zset} {member}
        ZREVRANK {zset} {member}|ZCOUNT {zset} {bound} {bound}|ZLEXCOUNT {zset} {lex} {lex}
        ZRANGE {zset} {rank} {rank} {withscores}|ZRANGE {zset} {bound} {bound} BYSCORE {rev} {limit} {withscores}
        ZRANGE {zset} {lex} {lex} BYLEX {rev} {limit}|ZREVRANGE {zset} {rank} {rank} {withscores}
        ZRANGEBYSCORE {zset} {bound} {bound} {withscores} {limit}|ZREVRANGEBYSCORE {zset} {bound} {bound} {limit}
        ZRANGEBYLEX {zset} {lex} {lex} {limit}|ZREVRANGEBYLEX {zset} {lex} {lex}|ZRANGESTORE {zset} {zset} {rank} {rank}
        ZRANGESTORE {zset} {zset} {bound} {bound} BYSCORE {limit}|ZREMRANGEBYRANK {zset} {rank} {rank}
        ZREMRANGEBYSCORE {zset} {bound} {bound}|ZREMRANGEBYLEX {zset} {lex} {lex}|ZPOPMIN {zset} {count}|ZPOPMAX {zset}
        ZMPOP 2 {zset} {zset} {minmax} COUNT {count}|ZUNION 2 {zset} {zset} {weights} {aggregate} {withscores}
        ZINTER 2 {zset} {zset} {weights} {aggregate} WITHSCORES|ZDIFF 2 {zset} {zset} WITHSCORES|ZSCAN {zset} 0 COUNT 999
        ZUNIONSTORE {zset} 2 {zset} {zset} {weights} {aggregate}|ZINTERSTORE {zset} 2 {zset} {set} {aggregate}
        ZDIFFSTORE {zset} 2 {zset} {zset}|ZINTERCARD 2 {zset} {zset} LIMIT {count}|ZRANDMEMBER {zset} 0
        SORT {zset} BY nosort|SORT {zset} ALPHA DESC LIMIT 0 3
    """,
    "geo": """
        GEOADD {geo} {lon} {lat} {member}|GEOADD {geo} CH {lon} {lat} {member} {lon} {lat} {member}
        GEOADD {geo} {zaddopt} {lon} {lat} {member}|GEOPOS {geo} {member} {member}|GEODIST {geo} {member} {member} {metre}
        GEOHASH {geo} {member} {member}|GEOSEARCH {geo} FROMLONLAT {lon} {lat} BYRADIUS {far} km ASC {geoopt}
        GEOSEARCH {geo} FROMMEMBER {member} BYBOX {far} {far} km DESC {geoopt}|ZRANGE {geo} 0 -1 WITHSCORES
        GEOSEARCHSTORE {geo} {geo} FROMLONLAT {lon} {lat} BYRADIUS {far} km {storedist}|ZREM {geo} {member}
        GEORADIUS {geo} {lon} {lat} {far} km ASC {geoopt}|GEORADIUSBYMEMBER_RO {geo} {member} {far} km ASC
    """,
    "hash": """
        HSET {hash} {member} {text}|HSET {hash} {member} {text} {member} {text}|HSETNX {hash} {member} {text}
        HMSET {hash} {member} {text}|HGET {hash} {member}|HMGET {hash} {member} {member}|HGETALL {hash}|HKEYS {hash}
        HVALS {hash}|HLEN {hash}|HEXISTS {hash} {member}|HSTRLEN {hash} {member}|HDEL {hash} {member} {member}
        HINCRBY {hash} {member} {int}|HINCRBYFLOAT {hash} {member} {score}|HSCAN {hash} 0 COUNT 1000
        HRANDFIELD {hash} 1000|HRANDFIELD {hash} 1000 WITHVALUES|HSET {hash} {int} {int}
    """,
    "stream": """
        XADD {stream} {id} a {text}|XADD {stream} {id} {member} {text} {member} 1|XADD {stream} NOMKSTREAM {id} a 1
        XADD {stream} MAXLEN {approx} {count} {id} a 1|XADD {stream} MINID {approx} {id} {id} a 1|XLEN {stream}
        XADD {stream} {auto} f {text}|XRANGE {stream} {from} {to} {xcount}|XREVRANGE {stream} {to} {from} {xcount}
        XDEL {stream} {id} {id}|XTRIM {stream} MAXLEN {approx} {count}|XTRIM {stream} MINID {approx} {id}
        XSETID {stream} {id}|XSETID {stream} {id} ENTRIESADDED {small} MAXDELETEDID {id}|XINFO STREAM {stream} FULL
        XREAD COUNT 3 STREAMS {stream} {id}|XREAD STREAMS {stream} {stream} {id} 0|XREAD STREAMS {stream} $
        XGROUP CREATE {stream} {group} {from0} {mkstream}|XGROUP CREATE {stream} {group} $
        XGROUP SETID {stream} {group} {from0}|XGROUP DESTROY {stream} {group}|XGROUP CREATECONSUMER {stream} {group} {who}
        XGROUP DELCONSUMER {stream} {group} {who}|XREADGROUP GROUP {group} {who} {xcount} {noack} STREAMS {stream} >
        XREADGROUP GROUP {group} {who} STREAMS {stream} {id}|XACK {stream} {group} {id} {id}|XPENDING {stream} {group}
        XREADGROUP GROUP {group} {who} STREAMS {stream} >|XADD {stream} {auto} f {text}|XADD {stream} {id} a {text}
        XPENDING {stream} {group} IDLE 0 - + 9|XPENDING {stream} {group} - + 9 {who}|XINFO STREAM {stream}
        XCLAIM {stream} {group} {who} 0 {id} {id} {claimopt}|XCLAIM {stream} {group} {who} 0 {id} JUSTID
        XAUTOCLAIM {stream} {group} {who} 0 {from0} COUNT {count}|XAUTOCLAIM {stream} {group} {who} 0 0 JUSTID
        XINFO GROUPS {stream}|XINFO CONSUMERS {stream} {group}
    """,
    "any": """
        DEL {any}|DEL {any}|UNLINK {any} {any}|EXISTS {any} {any}|TYPE {any}|RENAME {any} {any}|RENAMENX {any} {any}
        COPY {any} {any} {replace}|COPY {any} {any}|EXPIRE {any} {seconds} {expopt}|PEXPIRE {any} 7000000 {expopt}
        EXPIREAT {any} 99999999999|PERSIST {any}|TTL {any}|PTTL {any}|EXPIRETIME {any}|OBJECT ENCODING {any}|DBSIZE
        TOUCH {any} {any}|KEYS [s-z]|KEYS ?|EXISTS {any}|SORT {any} ALPHA|CARRY {any} {any}
    """,
}  # fmt: skip
"""CARRY is a pseudo-command: DUMP the first key on the real server, and RESTORE the payload under the second key."""

_VALKEY_9_TEMPLATES = """
    HEXPIREAT {hash} {at} {expopt} FIELDS 2 {member} {member}|HPEXPIREAT {hash} {at_ms} FIELDS 1 {member}
    HEXPIREAT {hash} 33333333333 FIELDS 1 {member}|HEXPIRETIME {hash} FIELDS 2 {member} {member}
    HPEXPIRETIME {hash} FIELDS 1 {member}|HPERSIST {hash} FIELDS 2 {member} {member}|HGETDEL {hash} FIELDS 1 {member}
    HSETEX {hash} {setexopt} FIELDS 2 {member} {text} {member} 1|HGETEX {hash} {hgetexopt} FIELDS 1 {member}
    HSET {hash} {member} {text} {member} {text}|HDEL {hash} {member}|HGETALL {hash}|HLEN {hash}
    HINCRBY {hash} {member} 1|SET {str} {text} IFEQ {text}|SET {str} 1 IFEQ a GET|DELIFEQ {str} {text}
    MSETEX 2 {str} 1 {str} {text} {msetexopt}
"""
"""Commands added after Redis 7.2 that Valkey has too."""

_REDIS_8_TEMPLATES = """
    HEXPIREAT {hash} {at} {expopt} FIELDS 2 {member} {member}|HPEXPIREAT {hash} {at_ms} {expopt} FIELDS 1 {member}
    HPEXPIREAT {hash} {at_ms} FIELDS 3 {member} {member} {member}|HEXPIRETIME {hash} FIELDS 2 {member} {member}
    HPEXPIRETIME {hash} FIELDS 1 {member}|HPERSIST {hash} FIELDS 2 {member} {member}|HGETDEL {hash} FIELDS 1 {member}
    HSETEX {hash} {setexopt} FIELDS 2 {member} {text} {member} 1|HSETEX {hash} {setexopt} {setexopt} FIELDS 1 {member} 1
    HGETEX {hash} {hgetexopt} FIELDS 2 {member} {member}|HSET {hash} {member} {text} {member} {text}|HGETALL {hash}
    HINCRBY {hash} {member} 1|HTTL {hash} FIELDS 1 {member}|HSETNX {hash} {member} 1|HDEL {hash} {member} {member}
    SET {str} {text} {compare}|SET {str} {text} {compare} {expiry}|DELEX {str} {compare}|DIGEST {str}
    SET {str} 1 IFDEQ x|DELEX {any}
    MSETEX 2 {str} 1 {str} {text} {msetexopt}|MSETEX 1 {str} {text} {msetexopt} {msetexopt}
    INCREX {str} {increx} {increx}|INCREX {str} {increx} {increx} {increx}|INCREX {str}|INCREX {str} BYFLOAT {score}
    BITOP {newbitop} {str} {str} {str}|BITOP {newbitop} {str} {str} {str} {str}|BITOP {newbitop} {str} {str}
    ZUNION 2 {zset} {zset} {weights} AGGREGATE COUNT WITHSCORES|ZINTERSTORE {zset} 2 {zset} {set} AGGREGATE COUNT
    XADD {stream} {refs} MAXLEN {approx} {count} {auto} a 1|XTRIM {stream} MAXLEN {approx} {count} {refs}
    XTRIM {stream} MINID {approx} {id} {refs}|XDELEX {stream} {refs} IDS 2 {id} {id}|XDELEX {stream} IDS 1 {id} {refs}
    XACKDEL {stream} {group} {refs} IDS 2 {id} {id}|XNACK {stream} {group} {nack} IDS 2 {id} {id} {nackopt}
    XNACK {stream} {group} {nack} IDS 1 {id} {nackopt} {nackopt}|XACKDEL {stream} {group} IDS 1 {id}
    XREADGROUP GROUP {group} {who} CLAIM 0 {xcount} STREAMS {stream} >|XPENDING {stream} {group} - + 9
    XCFGSET {stream} IDMP-MAXSIZE {count}|XREADGROUP GROUP {group} {who} {xcount} STREAMS {stream} >
    XREADGROUP GROUP {group} {who} CLAIM 5000000 {xcount} STREAMS {stream} >|XAUTOCLAIM {stream} {group} {who} 0 0
    ARSET {array} {small} {text} {text}|ARINSERT {array} {text}|ARRING {array} {count} {text} {text}
    ARDELRANGE {array} {small} {small}|ARDEL {array} {small}|ARSEEK {array} {small}|ARLASTITEMS {array} {count}
    ARSCAN {array} 0 99999 LIMIT {count}|AROP {array} 0 {small} {arop}|ARGREP {array} - + GLOB {text} MATCH {text}
"""
"""Commands added since Redis 7.4, in the form that Redis 8.8 accepts."""

_BLOCKING_TEMPLATES = """
    BLPOP {list} {list} 0|BRPOP {list} 0.1|BLMOVE {list} {list} {end} {end} 0|BRPOPLPUSH {list} {list} 0
    BLMPOP 0 2 {list} {list} {end} COUNT {count}|BZPOPMIN {zset} {zset} 0|BZPOPMAX {zset} 0
    BZMPOP 0 1 {zset} {minmax} COUNT {count}|XREAD BLOCK 0 STREAMS {stream} $
    XREADGROUP GROUP {group} {who} BLOCK 0 STREAMS {stream} >
"""


def _split_templates(table: str) -> list[str]:
    """Split a table into templates, which are separated by newlines or "|"."""
    return [template.strip() for line in table.splitlines() for template in line.split("|") if template.strip()]


_BY_TYPE = {kind: _split_templates(table) for kind, table in _TEMPLATES.items()}
_BLOCKING = _split_templates(_BLOCKING_TEMPLATES)
_BY_SERVER = {
    "": _BY_TYPE,
    "valkey": {**_BY_TYPE, "newer": _split_templates(_VALKEY_9_TEMPLATES)},
    "redis8": {**_BY_TYPE, "newer": _split_templates(_REDIS_8_TEMPLATES), "newest": _split_templates(_REDIS_8_TEMPLATES)},
}

BLOCKING = frozenset(template.split()[0] for template in _BLOCKING if template[0] == "B")
"""Commands that block until a key has data."""

RANDOM_REPLY_COMMANDS = ("SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "VRANDMEMBER")
"""Commands with random replies. Two servers only agree if the request asks for all elements or none."""

ArgumentGenerator = Callable[[random.Random], str]


def _make_choice_generator(text: str) -> ArgumentGenerator:
    """Return a generator that picks one of the "/"-separated choices in `text`. A choice is zero or more arguments."""
    choices = text.split("/")
    return lambda rng: rng.choice(choices)


def _generate_stream_id(rng: random.Random) -> str:
    return f"{rng.randrange(1, 14)}-{rng.randrange(3)}" if rng.random() < 0.8 else rng.choice(("0", "7", "0-0", "99-1"))


def _generate_rank(rng: random.Random) -> str:
    return str(rng.randrange(-6, 9))


def _generate_score_bound(rng: random.Random) -> str:
    return rng.choice(("", "", "(")) + rng.choice((str(rng.randrange(-5, 9)), "-inf", "+inf", "2.5"))


_TEXTS = ("", "a", "b", "abc", "12", "-7", "3.5", "0012", "x" * 44, "x" * 45, "y" * 70, "\0\xff", "9223372036854775807")
_MEMBERS = ("m1", "m2", "m3", "m4", "m5", "", "5", "17", "\0", "z" * 65)

_PLACEHOLDERS: dict[str, ArgumentGenerator] = {
    "int": lambda rng: str(rng.choice((rng.randrange(-9, 30), rng.randrange(-9, 30), 40000, 1 << 40, -(1 << 62)))),
    "small": lambda rng: str(rng.choice((rng.randrange(40), rng.randrange(600)))),
    "rank": _generate_rank,
    "id": _generate_stream_id,
    "bound": _generate_score_bound,
    "seconds": _make_choice_generator("1000/5000/-1/0"),
    "far": _make_choice_generator("1/100/900/5000"),
    "auto": lambda rng: f"{rng.randrange(1, 20)}-*",
    "bit": _make_choice_generator("0/1"),
    "unit": _make_choice_generator("/BYTE/BIT"),
    "count": _make_choice_generator("0/1/2/3/7/100"),
    "side": _make_choice_generator("BEFORE/AFTER"),
    "end": _make_choice_generator("LEFT/RIGHT"),
    "score": lambda rng: str(rng.choice((rng.randrange(-5, 9), rng.randrange(-5, 9), 2.5, "inf", "-inf", 1e20, -0.1))),
    "lex": _make_choice_generator("-/+/[m1/[m3/(m2/(m4/[/(z"),
    "withscores": _make_choice_generator("//WITHSCORES"),
    "rev": _make_choice_generator("//REV"),
    "limit": _make_choice_generator("///LIMIT 0 3/LIMIT 1 2/LIMIT 2 -1"),
    "weights": _make_choice_generator("//WEIGHTS 2 -1/WEIGHTS 0.5 inf"),
    "aggregate": _make_choice_generator("//AGGREGATE MIN/AGGREGATE MAX/AGGREGATE SUM"),
    "minmax": _make_choice_generator("MIN/MAX"),
    "zaddopt": _make_choice_generator("NX/XX/GT/LT/CH/INCR/XX CH/GT CH"),
    "lon": _make_choice_generator("13.36/15.08/-122.4/0/2.35/179.9"),
    "lat": _make_choice_generator("38.11/37.5/37.77/0/48.85/-85"),
    "metre": _make_choice_generator("/m/km/ft/mi"),
    "storedist": _make_choice_generator("/STOREDIST"),
    "geoopt": _make_choice_generator("/WITHDIST/WITHCOORD WITHDIST/WITHHASH/COUNT 2/COUNT 1 WITHDIST"),
    "setopt": _make_choice_generator("/NX/XX/GET/KEEPTTL/EX 1000/PX 5000000/PXAT 99999999999999/XX KEEPTTL/EX 1000 XX"),
    "getexopt": _make_choice_generator("/PERSIST/EX 1000/PXAT 99999999999999"),
    "lcs": _make_choice_generator("/LEN/IDX/IDX WITHMATCHLEN"),
    "bitop": _make_choice_generator("AND/OR/XOR"),
    "lposopt": _make_choice_generator("/RANK -1/RANK 2 COUNT 0/COUNT 2 MAXLEN 3/RANK -2 MAXLEN 5"),
    "bitfield": _make_choice_generator(
        "SET u8 0 300/OVERFLOW SAT INCRBY i5 3 40/OVERFLOW FAIL INCRBY u2 #7 3/GET i64 1/SET i13 #3 -9"
    ),
    "sortopt": _make_choice_generator("/DESC/LIMIT 1 2/DESC LIMIT 0 3"),
    "approx": _make_choice_generator("/=/~"),
    "from": _make_choice_generator("-/3/(4-1/0/+"),
    "to": _make_choice_generator("+/9/(8-0/-"),
    "xcount": _make_choice_generator("//COUNT 2/COUNT 1"),
    "from0": _make_choice_generator("0/$/5/0/0"),
    "mkstream": _make_choice_generator("MKSTREAM/MKSTREAM/"),
    "group": _make_choice_generator("g1/g1/g1/g2"),
    "who": _make_choice_generator("ann/bob"),
    "noack": _make_choice_generator("///NOACK"),
    "claimopt": _make_choice_generator("/FORCE/RETRYCOUNT 4/FORCE LASTID 4-0"),
    "msetexopt": _make_choice_generator("/NX/XX/EXAT 99999999999/KEEPTTL"),
    "hgetexopt": _make_choice_generator("/PERSIST/EXAT 44444444444"),
    "at_ms": _make_choice_generator("33333333333000/44444444444000/1"),
    "at": _make_choice_generator("33333333333/44444444444/1"),
    "setexopt": _make_choice_generator("//EXAT 33333333333/FNX/FXX/KEEPTTL"),
    "compare": _make_choice_generator("IFEQ a/IFNE a/IFEQ 12/IFDEQ e6c632b61e964e1f/IFDNE e6c632b61e964e1f"),
    "expiry": _make_choice_generator("GET/KEEPTTL/EX 1000/GET PXAT 99999999999999"),
    "increx": _make_choice_generator(
        "BYINT 3/BYINT -7/SATURATE/LBOUND 0/UBOUND 20/EXAT 99999999999/PERSIST/BYFLOAT 0.5/UBOUND 2.5"
    ),
    "newbitop": _make_choice_generator("DIFF/DIFF1/ANDOR/ONE"),
    "refs": _make_choice_generator("/KEEPREF/DELREF/ACKED"),
    "nack": _make_choice_generator("SILENT/FAIL/FATAL"),
    "nackopt": _make_choice_generator("//FORCE/RETRYCOUNT 3"),
    "arop": _make_choice_generator("SUM/MIN/MAX/AND/OR/XOR/USED/MATCH a"),
    "replace": _make_choice_generator("REPLACE/"),
    "expopt": _make_choice_generator("//NX/XX/GT/LT"),
}


def _expand_placeholder(rng: random.Random, name: str) -> list[object]:
    """Return random arguments for the placeholder `name`."""
    if name in _KEYS:
        return [rng.choice(_KEYS[name].split() if rng.random() < 0.94 else _ALL_KEYS)]
    if name == "any":
        return [rng.choice(_ALL_KEYS)]
    if name == "text":
        return [rng.choice(_TEXTS).encode("latin-1")]
    if name == "member":
        return [rng.choice(_MEMBERS).encode("latin-1")]
    return list(_PLACEHOLDERS[name](rng).split())


def _truncate_argument(token: object) -> object:
    """Truncate a bytes argument to 9 bytes; return any other argument unchanged."""
    return token[:9] if isinstance(token, bytes) else token


def _fill_template(rng: random.Random, template: str, corruption_rate: float) -> Request:
    """Return a random request from `template`. With probability `corruption_rate`, add, drop or replace an argument."""
    request: Request = []
    for token in template.split():
        request += _expand_placeholder(rng, token[1:-1]) if token[0] == "{" else [token]
    if request[0] in ("ZADD", "GEOADD") and "XX" in request:
        # Valkey converts the listpack for a long member even if XX rejects it
        request = list(map(_truncate_argument, request))
    if rng.random() < corruption_rate:
        index = rng.randrange(1, len(request)) if len(request) > 1 else 0
        kind = rng.randrange(4)
        if index == 0 or kind == 0:
            request.append(rng.choice(_INVALID_ARGUMENTS))
        elif request[0] in RANDOM_REPLY_COMMANDS:
            return request  # a different count would make the reply random
        elif kind == 1:
            del request[index]
        else:
            request[index] = rng.choice(_INVALID_ARGUMENTS)
    return request


def generate_sequence(rng: random.Random, steps: int, newer: str) -> list[Request]:
    """Return at least `steps` random requests, some inside MULTI blocks. Each stretch favours one data type.

    `newer` is the kind of server whose commands from after Redis 7.2 are included, or "" for none.
    """
    templates = _BY_SERVER[newer]
    kinds = list(templates)
    requests: list[Request] = []
    while len(requests) < steps:
        favourite = rng.choice(kinds)
        for _ in range(rng.randrange(5, 30)):
            kind = favourite if rng.random() < 0.6 else rng.choice(kinds)
            requests.append(_fill_template(rng, rng.choice(templates[kind]), corruption_rate=0.05))
        if rng.random() < 0.5:
            requests.append(["MULTI"])
            for _ in range(rng.randrange(1, 5)):
                requests.append(_fill_template(rng, rng.choice(_BLOCKING + templates[favourite]), corruption_rate=0.01))
            requests.append([rng.choice(("EXEC", "EXEC", "EXEC", "DISCARD"))])
    return requests
