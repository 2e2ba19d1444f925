"""The requests of the differential test. Every command with a compiled or native handler must appear here.

A template is a request in which {name} stands for zero or more arguments from `GENERATORS`. A name of one letter is a
key, which usually has the type that `KEY_KINDS` gives; {k} is a key of any type. Templates are separated by "|" or a
newline, and repeating one makes it more frequent.
"""

from collections.abc import Callable
from random import Random

from hashslot.node.persistence.payload import dump
from hashslot.node.types.set import Set
from hashslot.node.types.zset import ZSet
from tests.support.engines.fake_time import START_MS
from tests.support.engines.random_documents import generate_json

Args = list[bytes]
ArgGenerator = Callable[[Random], Args]
Template = list[bytes | str]
"""A str names a generator or a kind of key, and bytes are literal."""


def parse_templates(table: str) -> list[Template]:
    return [
        [word[1:-1] if word[0] == "{" else word.encode() for word in one.split()]
        for line in table.strip().splitlines()
        for one in line.split("|")
    ]


_STRINGS = """
GET {s}|GET {s}|SET {s} {text}|SET {s} {text}|SET {s} {int}|SET {s} {text} {setopt}|SET {s} {text} {setopt} {setopt}
MGET {s} {s} {k}|MSET {s} {text} {s} {int}|MSET {s} {int}|STRLEN {s}|GETRANGE {s} {rank} {rank}|SETEX {s} {ttl} {text}
PSETEX {s} {ttl_ms} {text}|SETNX {s} {text}|INCR {s}|INCR {s}|DECR {s}|INCRBY {s} {int}|DECRBY {s} {int}|APPEND {s} {text}
GETDEL {s}|GETSET {s} {text}|GETEX {s} {getexopt}|SETRANGE {s} {offset} {text}|SUBSTR {s} {rank} {rank}|DIGEST {s}
INCRBYFLOAT {s} {score}|MSETNX {s} {text} {s} 1|MSETEX 2 {s} 1 {s} {text} {exists} {expiry}|SET {s} {text} {compare}
DELEX {s} {compare}|DELIFEQ {s} {text}|INCREX {s} {increx} {increx} {expiry}|INCREX {s}|LCS {s} {s} LEN|SET {s} a
SETBIT {s} {offset} {bit}|GETBIT {s} {offset}|BITCOUNT {s}|BITCOUNT {s} {rank} {rank} {unit}|BITPOS {s} {bit}
BITPOS {s} {bit} {rank}|BITPOS {s} {bit} {rank} {rank} {unit}|BITOP {bitop} {s} {s} {s}|BITOP NOT {s} {s}
BITFIELD {s} {bitfield} {bitfield}|BITFIELD_RO {s} GET {width} {offset} GET i5 #2|BITFIELD {s} INCRBY {width} {small} {int}
"""

_HASHES = """
HGET {h} {member}|HGET {h} {member}|HSET {h} {member} {text}|HSET {h} {member} {text} {member} {int}|HSET {h} {member} {int}
HMGET {h} {member} {member}|HEXISTS {h} {member}|HLEN {h}|HGETALL {h}|HKEYS {h}|HVALS {h}|HMSET {h} {member} {text}
HSETNX {h} {member} {text}|HINCRBY {h} {member} {int}|HDEL {h} {member}|HDEL {h} {member} {member}|HINCRBY {h} n 1
HSTRLEN {h} {member}|HINCRBYFLOAT {h} {member} {score}|HSCAN {h} 0 COUNT 9000 {match} {novalues}|HSET {h} {pairs}
HDEL {h} {members}|HGETDEL {h} {fields}|HGETEX {h} {getexopt} {fields}|HSETEX {h} {setexopt} FIELDS 1 {member} {text}
{hexpire} {h} {ttl_ms} {expopt} {fields}|{httl} {h} {fields}|{httl} {h} {fields}|HEXPIREAT {h} {at} {fields}
HPEXPIREAT {h} {at_ms} {expopt} {fields}|DEL {h}
"""

_LISTS = """
LPUSH {l} {text}|LPUSH {l} {text} {text}|RPUSH {l} {text}|RPUSH {l} {int} {text} {text}|LPUSHX {l} {text}|RPUSHX {l} {int}
LPOP {l}|RPOP {l}|LPOP {l} {count}|RPOP {l} {count}|LLEN {l}|LINDEX {l} {rank}|LRANGE {l} {rank} {rank}|LRANGE {l} 0 -1
LSET {l} {rank} {text}|LTRIM {l} {rank} {rank}|LTRIM {l} 0 {offset}|LREM {l} {rank} {text}|LINSERT {l} {side} {text} {text}
RPOPLPUSH {l} {l}|LMOVE {l} {l} {end} {end}|LPOS {l} {text} {lposopt}|LMPOP 2 {l} {l} {end} {countopt}|RPUSH {l} {members}
LREM {l} {rank} {member}|LINSERT {l} {side} {member} {text}|LPOS {l} {member} {lposopt}|LPUSH {l} {member}
SORT {l} ALPHA {order} {window}|SORT_RO {l} {order} GET #|SORT {l} BY nosort {order} {window} STORE {l}
"""

_SETS = """
SADD {t} {member}|SADD {t} {member} {int}|SADD {t} {small}|SADD {t} {int} {int} {int}|SREM {t} {member}|SREM {t} {small}
SISMEMBER {t} {member}|SISMEMBER {t} {small}|SMISMEMBER {t} {member} {small}|SCARD {t}|SMEMBERS {t}|SPOP {t} 9000
SMOVE {t} {t} {member}|SMOVE {t} {t} {small}|SINTER {t} {t}|SINTER {t} {t} {t}|SUNION {t} {t}|SDIFF {t} {t}
SINTERCARD 2 {t} {t} LIMIT {count}|SINTERSTORE {t} {t} {t}|SUNIONSTORE {t} {t} {t}|SDIFFSTORE {t} {t} {t}
SUNIONCARD 2 {t} {t} LIMIT {count}|SDIFFCARD 2 {t} {t} LIMIT {count}
SSCAN {t} 0 COUNT 9000 {match}|SADD {t} {members}|SADD {t} {numbers}|SREM {t} {members}|SADD {t} {small} {small}
SORT {t} {order} {window}|SORT {t} BY nosort STORE {l}
"""

_SORTED_SETS = """
ZADD {z} {score} {member}|ZADD {z} {score} {member} {score} {member}|ZADD {z} {zaddopt} {score} {member}|ZADD {z} {scored}
ZADD {z} {small} {small}|ZINCRBY {z} {score} {member}|ZREM {z} {member}|ZSCORE {z} {member}|ZCARD {z}|ZRANK {z} {member}
ZREVRANK {z} {member} {withscore}|ZRANK {z} {member} WITHSCORE|ZRANGE {z} {rank} {rank} {rev} {withscores}|ZRANGE {z} 0 -1
ZREVRANGE {z} {rank} {rank} {withscores}|ZMSCORE {z} {member} {member}|ZCOUNT {z} {bound} {bound}|ZLEXCOUNT {z} {lex} {lex}
ZRANGE {z} {bound} {bound} BYSCORE {rev} {window} {withscores}|ZRANGE {z} {lex} {lex} BYLEX {rev} {window}
ZRANGEBYSCORE {z} {bound} {bound} {withscores} {window}|ZREVRANGEBYSCORE {z} {bound} {bound} {window} {withscores}
ZRANGEBYLEX {z} {lex} {lex} {window}|ZREVRANGEBYLEX {z} {lex} {lex} {window}|ZRANGESTORE {z} {z} {rank} {rank} {rev}
ZRANGESTORE {z} {z} {bound} {bound} BYSCORE {window}|ZREMRANGEBYRANK {z} {rank} {rank}|ZREMRANGEBYSCORE {z} {bound} {bound}
ZREMRANGEBYLEX {z} {lex} {lex}|ZPOPMIN {z}|ZPOPMAX {z}|ZPOPMIN {z} {count}|ZPOPMAX {z} {count}|ZREM {z} {members}
ZMPOP 2 {z} {z} {minmax} {countopt}|ZADD {z} {zaddopt} {zaddopt} {score} {member}
ZUNION 2 {z} {z} {combine} {withscores}|ZINTER 2 {z} {z} {combine} {withscores}|ZDIFF 2 {z} {z} {withscores}
ZUNIONSTORE {z} 2 {z} {z} {combine}|ZINTERSTORE {z} 2 {z} {t} {combine}|ZDIFFSTORE {z} 2 {z} {z}|ZINTERCARD 2 {z} {z}
ZADD {z} 0 {member} 0 {member} 0 {member}|ZADD {z} {score} {member} {score} {member} {score} {member}
ZUNION 3 {z} {t} {z} WITHSCORES
"""

_STREAMS = """
XADD {x} * {member} {text}|XADD {x} * a {int} b {text}|XADD {x} {trim} * a {int}|XADD {x} {id} a 1|XLEN {x}
XADD {x} {next_id} a {text}|XADD {x} {next_id} a {int}|XADD {x} NOMKSTREAM {trim} {next_id} a 1|XADD {x} {next_id} {pairs}
XRANGE {x} {start} {stop} {countopt}|XREVRANGE {x} {stop} {start} {countopt}|XDEL {x} {id} {id}|XTRIM {x} {trim}
XTRIM {x} {trim} {refs}|XDELEX {x} {refs} IDS 2 {id} {id}|XACKDEL {x} {group} {refs} IDS 2 {id} {id}|XSETID {x} {id}
XREAD {countopt} STREAMS {x} {after}|XREAD STREAMS {x} {x} {after} {after}|XGROUP CREATE {x} {group} {after} MKSTREAM
XGROUP CREATE {x} {group} 0 MKSTREAM|XGROUP CREATE {x} g1 0 MKSTREAM|XGROUP SETID {x} {group} {after}|XGROUP DESTROY {x} g2
XGROUP CREATECONSUMER {x} {group} {letter}|XGROUP DELCONSUMER {x} {group} {letter}|XACK {x} {group} {id} {id} {id}
XREADGROUP GROUP {group} {letter} {countopt} {noack} STREAMS {x} >|XREADGROUP GROUP {group} {letter} STREAMS {x} {x} > >
XREADGROUP GROUP {group} {letter} {countopt} STREAMS {x} >|XREADGROUP GROUP {group} {letter} {countopt} STREAMS {x} {id}
XREADGROUP GROUP {group} {letter} CLAIM {idle} {countopt} STREAMS {x} >|XACK {x} {group} {id}|XPENDING {x} {group}
XPENDING {x} {group} {start} {stop} {count}|XPENDING {x} {group} IDLE {idle} - + 9 {letter}|XINFO STREAM {x}
XCLAIM {x} {group} {letter} {idle} {id} {id} {claimopt}|XAUTOCLAIM {x} {group} {letter} {idle} {start} {countopt} {justid}
XNACK {x} {group} {nack} IDS 2 {id} {id}|XINFO STREAM {x} FULL|XINFO GROUPS {x}|XINFO CONSUMERS {x} {group}
"""

_GEO = """
GEOADD {g} {point} {member}|GEOADD {g} {point} {member} {point} {member}|GEOADD {g} {exists} CH {point} {member}
GEOADD {g} {places}|GEOPOS {g} {member} {member}|GEODIST {g} {member} {member} {length}|GEOHASH {g} {member} {member}
GEOSEARCH {g} FROMLONLAT {point} {shape} {order} {geoopt}|GEOSEARCH {g} FROMMEMBER {member} {shape} {order} {geoopt}
GEOSEARCHSTORE {g} {g} FROMLONLAT {point} {shape} {order}|GEORADIUS {g} {point} {far} {length} {order} {geoopt}
GEORADIUS_RO {g} {point} {far} km {order} {geoopt}|GEORADIUSBYMEMBER {g} {member} {far} km {order} {geoopt}
GEORADIUSBYMEMBER_RO {g} {member} {far} {length} {order} {geoopt}|ZREM {g} {member}|ZRANGE {g} 0 3 WITHSCORES
"""

_HYPERLOGLOGS = """
PFADD {p} {int}|PFADD {p} {member} {int}|PFADD {p} {numbers}|PFADD {p}|PFCOUNT {p}|PFCOUNT {p}|PFCOUNT {p} {p}
PFMERGE {p} {p} {p}|PFMERGE {p}|STRLEN {p}|GETRANGE {p} 0 99|DEL {p}|SETBIT {p} {offset} {bit}
"""

_DOCUMENTS = """
JSON.SET {j} {root} {json} {exists}|JSON.SET {j} {root} {json}|JSON.SET {j} $.k1 {json}|JSON.GET {j}|JSON.GET {j} {root}
JSON.GET {j} $..k0|JSON.DEL {j} $.k0|JSON.TYPE {j}|JSON.ARRAPPEND {j} $ {int}|JSON.MGET {j} {j} $
JSON.GET {j} $.k0[?(@>1)]|JSON.NUMINCRBY {j} $.* 1|JSON.MSET {j} $.k1 {small} {j} $.k2 {json}|JSON.ARRPOP {j} $.*
JSON.SET {j} $ {document}|JSON.SET {j} $ {document}|JSON.MERGE {j} $.k1 {json}|JSON.FORGET {j} $.k0[?(@>2)]
JSON.ARRINSERT {j} $.* 0 {json}|JSON.ARRTRIM {j} $.* 1 {small}|JSON.TOGGLE {j} $..*|JSON.STRAPPEND {j} $..* "b"
JSON.NUMMULTBY {j} $..* 0.5|JSON.NUMPOWBY {j} $.k0[0] 2|JSON.GET {j} $.k0[1:] $.k1|JSON.RESP {j} $.k1|JSON.ARRLEN {j} $..*
JSON.ARRINDEX {j} $.k0 1|JSON.STRLEN {j} $..*|JSON.OBJKEYS {j} $|JSON.OBJLEN {j} $.*|JSON.MSET {j} $ {document}
JSON.CLEAR {j} $.k1
"""

_ARRAYS = """
ARSET {a} {offset} {text} {int}|ARMSET {a} {small} {int} {small} {int}|ARINSERT {a} {int}|ARRING {a} 40 {int}|ARLEN {a}
ARDEL {a} {small} {small}|ARDELRANGE {a} {small} {small}|ARSEEK {a} {small}|ARGET {a} {small}|ARMGET {a} {small} {offset}
ARCOUNT {a}|ARNEXT {a}|ARGETRANGE {a} {small} {small}|ARLASTITEMS {a} {count} {rev}|ARSCAN {a} {small} {offset} LIMIT 3
ARGREP {a} - {small} MATCH 1 WITHVALUES|AROP {a} {small} {small} SUM|AROP {a} 0 {offset} USED
"""

_TABLES = (_ARRAYS, _STRINGS, _HASHES, _LISTS, _SETS, _SORTED_SETS, _STREAMS, _GEO, _HYPERLOGLOGS, _DOCUMENTS)
BY_KEY_KIND = {kind: parse_templates(table) for kind, table in zip("ashltzxgpj", _TABLES, strict=True)}
KEY_KINDS = "".join(BY_KEY_KIND)
"""The first letters of keys: array, string, hash, list, set, sorted set, stream, geo index, HyperLogLog and JSON."""

GENERIC = parse_templates("""
EXISTS {k}|EXISTS {k} {k} {k}|TYPE {k}|TTL {k}|PTTL {k}|DEL {k}|DEL {k} {k}|UNLINK {k}|EXPIRE {k} {ttl}|PERSIST {k}
EXPIRE {k} {ttl} {expopt}|PEXPIRE {k} {ttl_ms} {expopt}|EXPIREAT {k} {at} {expopt}|PEXPIREAT {k} {at_ms}|PING|PING {text}
OBJECT ENCODING {k}|OBJECT ENCODING {k}|OBJECT REFCOUNT {k}|DUMP {k}|DBSIZE|RENAME {k} {k}|RENAMENX {k} {k}|TOUCH {k} {k}
READONLY|READWRITE
COPY {k} {k} REPLACE|COPY {k} {k}|SORT {l} ALPHA|EXPIRETIME {k}|PEXPIRETIME {k}|ECHO {text}|PUBLISH {channel} {text}
PUBLISH {channel} {text}|SPUBLISH {channel} {text}|TIME|LASTSAVE|COMMAND COUNT|PUBSUB NUMSUB {channel}|WAIT 0 {small}
OBJECT FREQ missing|MEMORY USAGE missing
""")

SINGLE_CANDIDATE = parse_templates("""
SADD one:t m|SPOP one:t|SPOP one:t {count}|SRANDMEMBER one:t|SRANDMEMBER one:t {rank}|HSET one:h m {text}|HRANDFIELD one:h
HRANDFIELD one:h {rank}|HRANDFIELD one:h {rank} WITHVALUES|ZADD one:z {score} m|ZRANDMEMBER one:z
ZRANDMEMBER one:z {rank} {withscores}|ZSCAN one:z 0 {match}|ZSCAN {z} 0 COUNT 9000 MATCH {member}
""")
"""Commands whose choice or order depends on the engine, with at most one element to return. They must not be mutated."""

SKETCHES = parse_templates("""
BF.RESERVE bf 0.01 4|BF.ADD bf {member}|BF.MADD bf {members}|BF.INSERT bf CAPACITY 8 ITEMS {member}|BF.EXISTS bf {member}
BF.MEXISTS bf {members}|BF.CARD bf|CF.RESERVE cf 32|CF.ADD cf {member}|CF.ADDNX cf {member}|CF.DEL cf {member}
CF.INSERT cf ITEMS {members}|CF.INSERTNX cf ITEMS {member}|CF.COUNT cf {member}|CF.EXISTS cf {member}
CF.MEXISTS cf {members}|CMS.INITBYDIM cms 20 3|CMS.INITBYPROB cms 0.1 0.2|CMS.INCRBY cms {member} {small}
CMS.MERGE cms 2 cms cms|CMS.QUERY cms {members}|TOPK.RESERVE topk 3|TOPK.RESERVE topk 5 8 3 0.9|TOPK.ADD topk {members}
TOPK.INCRBY topk {member} {small}|TOPK.LIST topk WITHCOUNT|TOPK.QUERY topk {members}|TOPK.COUNT topk {member}
TDIGEST.CREATE td|TDIGEST.CREATE td COMPRESSION 3|TDIGEST.RESET td|TDIGEST.ADD td {numbers}|TDIGEST.ADD td {score} 1
TDIGEST.ADD td {small}|TDIGEST.MERGE td 1 td|TDIGEST.MIN td|TDIGEST.MAX td|TDIGEST.QUANTILE td 0.1 0.5|TDIGEST.CDF td {score}
TDIGEST.RANK td {small}|TDIGEST.REVRANK td {small}|TDIGEST.BYRANK td {small}|TDIGEST.BYREVRANK td {small}
TDIGEST.TRIMMED_MEAN td 0.1 0.9|TS.ADD ts * {score}|TS.ADD ts {offset} {small} ON_DUPLICATE SUM|TS.INCRBY ts {small}
TS.MADD ts {offset} {score} ts * 1|TS.DECRBY ts 0.1|TS.GET ts|TS.RANGE ts - + AGGREGATION avg 7|TS.REVRANGE ts - + COUNT 3
TS.DEL ts {small} +
""")
"""Commands of filters, sketches and time series, on one key of each type."""
SKETCH_INFO = parse_templates("BF.INFO bf|CF.INFO cf|CMS.INFO cms|TOPK.INFO topk|TDIGEST.INFO td")
"""Not for scripts: in RESP3 the keys of these maps become Lua tables, whose order depends on their addresses."""

BLOCKING = parse_templates("""
BLPOP {l} {l} {wait}|BRPOP {l} {wait}|BLMOVE {l} {l} {end} {end} {wait}|BRPOPLPUSH {l} {l} {wait}|BZPOPMIN {z} {wait}
BLMPOP {wait} 2 {l} {l} {end} {countopt}|BZPOPMAX {z} {z} {wait}|BZMPOP {wait} 2 {z} {z} {minmax} {countopt}
XREAD {countopt} BLOCK {wait_ms} STREAMS {x} $|XREAD BLOCK {wait_ms} STREAMS {x} {x} {after} $
XREADGROUP GROUP {group} {letter} {countopt} BLOCK {wait_ms} {noack} STREAMS {x} >
""")

SUBSCRIPTIONS = parse_templates("""
SUBSCRIBE {channel}|SUBSCRIBE {channel} {channel}|UNSUBSCRIBE {channel}|UNSUBSCRIBE|PSUBSCRIBE {pattern}|PING
PSUBSCRIBE {pattern} {pattern}|PUNSUBSCRIBE {pattern}|PUNSUBSCRIBE|SSUBSCRIBE {channel}|SUNSUBSCRIBE {channel}|SUNSUBSCRIBE
SUBSCRIBE __keyevent@0__:del __keyevent@0__:expired|PUBLISH {channel} {text}|GET {s}|SET {s} {int}
""")

TRACKING = parse_templates("CLIENT TRACKING ON {tracking}")
BROADCAST_TRACKING = parse_templates("CLIENT TRACKING ON BCAST {broadcast}")
GROUP_CREATIONS = parse_templates("XGROUP CREATE {x} g1 0 MKSTREAM")
DOCUMENT_CREATIONS = parse_templates("JSON.SET {j} $ {document}")
SKETCH_CREATIONS = parse_templates("TDIGEST.CREATE td|TDIGEST.ADD td {numbers}|TOPK.RESERVE topk 4|CMS.INITBYDIM cms 9 2")
WATCHES = parse_templates("WATCH {k}|WATCH {k} {k}|WATCH {k} {k} {k}")
LIMIT_CHANGES = parse_templates("CONFIG SET {limit} {count}|CONFIG SET {limit} 128")
ACCESS_RECORDING = parse_templates("OBJECT IDLETIME missing")
"""The first such request makes a node record key accesses, and the native engine serves the next."""
EVENT_CHANGES = parse_templates("CONFIG SET notify-keyspace-events {events}")

STATES = parse_templates("""
MULTI|MULTI|EXEC|EXEC|EXEC|DISCARD|WATCH {k}|WATCH {k} {k}|UNWATCH|SELECT {db}|SELECT 0|HELLO {proto}|HELLO 3
CLIENT REPLY {reply}|CLIENT REPLY ON|CLIENT REPLY ON|RESET|BLPOP {l} {l} {wait}|BRPOP {l} {wait}|BZPOPMIN {z} {wait}
BLMOVE {l} {l} LEFT RIGHT {wait}|XREAD BLOCK {small} STREAMS {x} $|SUBSCRIBE {channel}|UNSUBSCRIBE|PSUBSCRIBE c*
PUNSUBSCRIBE|RESET|ASKING|READONLY|READWRITE|CONFIG SET {limit} {small}|CONFIG SET {limit} 128
CONFIG SET notify-keyspace-events {events}|CLIENT SETNAME {letter}|CLIENT GETNAME|CLIENT NO-TOUCH {onoff}|CLIENT ID
FLUSHDB|SWAPDB 0 1|MOVE {k} {db}|OBJECT FREQ {k}|CONFIG SET slowlog-max-len {small}|QUIT|CLIENT PAUSE {small} WRITE
RESTORE {k} {ttl_ms} {payload} REPLACE|RESTORE {k} 0 {payload}|RESTORE {k} {at_ms} {payload} ABSTTL REPLACE
RESTORE-ASKING {k} {ttl_ms} {payload} REPLACE
CLIENT UNPAUSE|CLIENT UNBLOCK {small}|CLIENT CACHING {yesno}|CLIENT TRACKING OFF|CLIENT SETINFO LIB-NAME {letter}
CONFIG SET maxmemory {bit}|CONFIG SET min-replicas-to-write {bit}|AUTH limited secret|AUTH limited secret
""")
"""Requests that change the state of a client or of the node."""

CLUSTER_STATES = parse_templates("""
CLUSTER SETSLOT {slot} MIGRATING bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb|CLUSTER SETSLOT {slot} STABLE|CLUSTER KEYSLOT {k}
CLUSTER SETSLOT {slot} IMPORTING bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb|CLUSTER COUNTKEYSINSLOT {slot}|ASKING|ASKING
CLUSTER SETSLOT {slot} NODE aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa|CONFIG SET cluster-slot-stats-enabled {yesno}
""")

FIRST_REQUESTS = [[b"RANDOMKEY"], [b"SET", b"one:s", b"1", b"PX", b"500"], [b"RANDOMKEY"]]
"""RANDOMKEY has the same reply on both engines only while there is at most one key."""
HANDSHAKE = [
    line.split()
    for line in (b"HELLO 3", b"CLIENT MAINT_NOTIFICATIONS ON moving-endpoint-type none", b"CLIENT SETINFO LIB-VER 1")
]
"""What a client that uses RESP3 sends first."""
LIMITED_USER = b"ACL SETUSER limited on >secret ~[shzxg][0-2]* %R~l* %W~t* &c1 +@all -del -hget -xgroup|create".split()

_TEXTS = (
    b"", b"a", b"abc", b"12", b"-7", b"3.5", b"007", b"-0", b"+1", b"x" * 44, b"x" * 45, b"y" * 64, b"y" * 65, b"\0\xff\r\n",
    b"a\r\nb", b"9223372036854775807", b"9223372036854775808", b"-9223372036854775808", b"z" * 300, b"0", b"1", b"value:10",
)  # fmt: skip
_LONG = b"0123456789abcdef" * 4400
_MEMBERS = tuple(b"m%d" % at for at in range(12)) + (b"", b"5", b"17", b"\0", b"w" * 64, b"w" * 65, b"-3")
_LIMITS = (
    b"hash-max-listpack-entries", b"hash-max-listpack-value", b"set-max-intset-entries", b"set-max-listpack-entries",
    b"set-max-listpack-value", b"zset-max-listpack-entries", b"zset-max-listpack-value", b"list-max-listpack-size",
    b"stream-node-max-entries", b"stream-node-max-bytes",
)  # fmt: skip
_STREAM_MS = START_MS + 10**9
"""The time in most stream IDs. It is in the future, so that XADD * continues their sequence."""


def _random_text(random: Random) -> Args:
    if random.random() < 0.02:
        return [_LONG[: random.randrange(len(_LONG) if random.random() < 0.1 else 9600)]]
    return [random.choice(_TEXTS)]


def _random_int(random: Random) -> Args:
    return [b"%d" % random.choice((random.randrange(-9, 30), random.randrange(300), 40000, 1 << 40, -(1 << 62)))]


def _random_id(random: Random) -> Args:
    ms = random.choice((*[_STREAM_MS] * 7, START_MS, random.randrange(9)))
    return [b"%d-%d" % (ms, random.randrange(random.choice((3, 12, 40)))) if random.random() < 0.95 else b"%d" % ms]


def _random_point(random: Random) -> Args:
    """Return a longitude and a latitude, usually within a few kilometres of the others."""
    if random.random() < 0.1:
        return [random.choice((b"0", b"179.99", b"-180", b"-122.4", b"181")), random.choice((b"0", b"85.05", b"-85", b"38"))]
    return [b"%.3f" % random.uniform(13.3, 13.4), b"%.3f" % random.uniform(38.1, 38.2)]


def _random_fields(random: Random) -> Args:
    count = random.randint(1, 3)
    return [b"FIELDS", b"%d" % count, *random.choices(_MEMBERS, k=count)]


def _random_payload(random: Random) -> Args:
    """Return the DUMP payload of a string, a set or a sorted set."""
    member = random.choice(_MEMBERS)
    return [
        dump(random.choice((member, 7, Set.from_listpack([member, b"1"]), ZSet.from_loaded({member: 0.5}, listpack=True))))
    ]


def _many(make: Callable[[Random, int], Args]) -> ArgGenerator:
    """Return a generator of many elements, sometimes enough for a large collection. `make` gets an element's number."""

    def generate(random: Random) -> Args:
        count, first = random.choice((*[2, 3, 5, 9] * 4, 30, 30, 140, 600)), random.choice((0, 0, 7, 100, 500))
        return [arg for number in range(first, first + count) for arg in make(random, number)]

    return generate


def _one_of(text: str) -> ArgGenerator:
    """Return a generator that picks one of the choices in `text`.

    They are separated by "/". Each is zero or more arguments, and may refer to other generators.
    """
    choices = [parse_templates(one)[0] if one else [] for one in text.split("/")]
    return lambda random: [
        arg for word in random.choice(choices) for arg in ([word] if isinstance(word, bytes) else GENERATORS[word](random))
    ]


_CHOICES = {
    "count": "0/1/2/3/100", "countopt": "//COUNT 1/COUNT 2/COUNT {count}", "ttl": "1/2/5/60/0/-1/9000", "bit": "0/1",
    "ttl_ms": "1/200/1500/5000/0/-1/90000", "exists": "//NX/XX", "expopt": "//NX/XX/GT/LT",
    "expiry": "//KEEPTTL/EX {ttl}/PX {ttl_ms}/EXAT {at}/PXAT {at_ms}", "getexopt": "PERSIST/{expiry}/{expiry}",
    "setopt": "NX/XX/GET/KEEPTTL/EX 2/PX 1500/ex 60/EXAT 1700000009/PXAT 1700000009999/EX 0",
    "compare": "/IFEQ a/IFNE a/IFEQ {text}/IFDEQ e6c632b61e964e1f/IFDNE e6c632b61e964e1f", "unit": "/BYTE/BIT",
    "increx": "/BYINT {int}/SATURATE/LBOUND 0/UBOUND 20/BYFLOAT {score}", "bitop": "AND/OR/XOR/DIFF/DIFF1/ANDOR/ONE",
    "width": "u1/u8/i5/i13/u63/i64", "overflow": "/OVERFLOW SAT/OVERFLOW FAIL/OVERFLOW WRAP",
    "bitfield": "GET {width} {offset}/{overflow} SET {width} {small} {int}/{overflow} INCRBY {width} #3 {int}",
    "match": "//MATCH m1*/MATCH [^m]*/MATCH ?", "novalues": "/NOVALUES", "setexopt": "{expiry}/FNX {expiry}/FXX {expiry}",
    "hexpire": "HEXPIRE/HPEXPIRE", "httl": "HTTL/HPTTL/HEXPIRETIME/HPEXPIRETIME/HPERSIST",
    "side": "BEFORE/AFTER", "end": "LEFT/RIGHT", "lposopt": "/RANK {rank}/RANK {rank} COUNT {count}/COUNT 0 MAXLEN {count}",
    "score": "0/1/2/3/-1/2.5/0.1/1e20/inf/-inf/7/8/3.0/1e-7/-0/1798237580.0925336/{int}/5e-324/1.7e308",
    "zaddopt": "NX/XX/GT/LT/CH/INCR/XX CH", "withscore": "/WITHSCORE", "withscores": "/WITHSCORES", "rev": "//REV",
    "bound": "-inf/+inf/-inf/+inf/{score}/{small}/(1/(2.5/(0/(inf", "lex": "-/+/-/+/[m1/[m3/(m2/(m4/[/(z",
    "window": "//LIMIT 0 {count}/LIMIT {rank} {rank}", "minmax": "MIN/MAX",
    "combine": "//WEIGHTS {score} {score}/AGGREGATE MIN/AGGREGATE MAX/AGGREGATE COUNT",
    "approx": "/=/~", "trim": "MAXLEN {approx} {small}/MINID {approx} {id}/MAXLEN ~ {count} LIMIT {small}",
    "next_id": f"{_STREAM_MS}-*", "start": f"-/-/0/{{id}}/({_STREAM_MS}-1", "stop": f"+/+/{{id}}/({_STREAM_MS}-9",
    "after": "0/0-0/$/+/{id}", "group": "g1/g1/g1/g1/g1/g1/g2", "noack": "///NOACK", "idle": "0/0/1/500",
    "justid": "/JUSTID", "root": "$/.",
    "claimopt": "//JUSTID/FORCE/RETRYCOUNT 4/IDLE 70/TIME {at_ms}/LASTID {id}", "refs": "/KEEPREF/DELREF/ACKED",
    "nack": "SILENT/FAIL/FATAL", "far": "0/1/3/10/900/20000", "length": "m/km/km/ft/mi", "order": "/ASC/DESC",
    "shape": "BYRADIUS {far} {length}/BYBOX {far} {far} {length}",
    "geoopt": "/WITHDIST/WITHCOORD WITHDIST/WITHHASH/COUNT 2/COUNT 3 ANY/COUNT 1 WITHDIST",
    "db": "0/1/2/16", "proto": "2/3/4", "reply": "OFF/SKIP", "wait": "0/0.1/0.1/1/2/-1", "wait_ms": "0/1/100/1500",
    "pattern": "c*/c[12]/*c/__key*__:l*/__keyspace@0__:*", "events": "AKE/KE$lg/AKEnm/Ex/KEA/Kzht/AKEoc/AKEnocm/AKEnocmSV",
    "tracking": "//NOLOOP/OPTIN/OPTOUT/REDIRECT 1", "broadcast": "/NOLOOP/PREFIX s PREFIX h/REDIRECT 1",
    "letter": "n/m", "onoff": "ON/OFF/OFF", "yesno": "yes/no/no", "slot": "15495/3300/7365/11298",
}  # fmt: skip

GENERATORS: dict[str, ArgGenerator] = {
    **{name: _one_of(text) for name, text in _CHOICES.items()},
    "text": _random_text,
    "int": _random_int,
    "id": _random_id,
    "payload": _random_payload,
    "json": lambda random: [generate_json(random)],
    "document": lambda random: [b'{"k0":[%d,2.5,"a",{"k0":3},true],"k1":0}' % random.randrange(9)],
    "point": _random_point,
    "fields": _random_fields,
    "member": lambda random: [random.choice(_MEMBERS)],
    "channel": lambda random: [random.choice((b"c1", b"c2", b"{a}c"))],
    "limit": lambda random: [random.choice(_LIMITS)],
    "small": lambda random: [b"%d" % random.randrange(40)],
    "offset": lambda random: [b"%d" % random.randrange(random.choice((40, 40, 400, 9000)))],
    "rank": lambda random: [b"%d" % (random.randrange(-6, 9) if random.random() < 0.9 else random.randrange(-99, 200))],
    "at": lambda random: [b"%d" % (START_MS // 1000 + random.randrange(99))],
    "at_ms": lambda random: [b"%d" % (START_MS + random.randrange(99_000))],
    "members": _many(lambda random, number: [b"m%d" % number]),
    "numbers": _many(lambda random, number: [b"%d" % number]),
    "pairs": _many(lambda random, number: [b"m%d" % number, b"%d" % number]),
    "scored": _many(lambda random, number: [b"%d" % random.randrange(40), b"m%d" % number]),
    "places": _many(lambda random, number: [b"13.3%02d" % (number % 100), b"38.1%d" % (number // 9), b"m%d" % number]),
}
