"""The rows of the command table benchmark: one typical call of each command, and the keys that it needs.

A row is one step: a request, or several that are separated by `|`. These placeholders vary with the step:

    <i>  its number
    <k>  one of `KEY_COUNT` keys, and <j> the next one
    <n>  how often <k> has come up before, so that <k> and <n> name another element in each step

A key such as `hash:7` exists before the measurement if its prefix is in `FIXTURES`. A row that starts with `~` has replies
that differ between servers, and one that starts with `!` is answered with an error. `*N` first shortens a row to N steps.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass

KEY_COUNT = 64
STEPS = 960
SCRIPT = "return(redis.call('get',KEYS[1]))"
FAILING_SCRIPT = "return(redis.pcall('incr',KEYS[1]).err)"
_DOCUMENT = {
    "id": 7,
    "name": "Ada Lovelace",
    "active": True,
    "visits": 12,
    "address": {"city": "London", "zip": "W1"},
    "tags": [f"tag{n}" for n in range(20)],
    "cart": [{"sku": f"sku{n}", "price": 9.5 + n, "count": n} for n in range(5)],
}


def _repeat(template: str, count: int) -> str:
    return " ".join(template.replace("#", str(n)) for n in range(count))


def _list_members(key: str, template: str) -> str:
    """Return 50 members in `template`, with their numbers for `#`. Neighbouring keys share half of them."""
    shift = int(key.rpartition(":")[2]) % 2 * 25
    return " ".join(template.replace("#", str(n)) for n in [*range(25), *range(25 + shift, 50 + shift)])


def _make_vector(seed: int) -> str:
    return "VALUES 16 " + " ".join(str((seed * 31 + n * n * (seed + 7)) % 101 - 50) for n in range(16))


def _fill_series(key: str, count: int) -> list[str]:
    """Return the requests for a time series with a sample per second. Eight series share each value of the label `rack`."""
    samples = " ".join(f"{key} {n}000 {20 + n * n % 97 / 4}" for n in range(1, count + 1))
    return [f"TS.CREATE {key} LABELS rack {int(key.rpartition(':')[2]) % 8} unit C", f"TS.MADD {samples}"]


def _fill_stream(key: str) -> list[str]:
    return [*[f"XADD {key} {n + 1}-1 user u{n} action click" for n in range(20)], f"XGROUP CREATE {key} g 0"]


FIXTURES: dict[str, Callable[[str], list[str]]] = {
    "text": lambda key: [f"SET {key} {(key + '-value-') * 8}"],
    "number": lambda key: [f"SET {key} 10"],
    "volatile": lambda key: [f"SET {key} value PXAT 4000000000000"],
    "bits": lambda key: [f"SETBIT {key} {bit} 1" for bit in (7, 500, 8000)],
    "hash": lambda key: [f"HSET {key} {_repeat('f# 10#', 20)}"],
    "fields": lambda key: [
        f"HSET {key} {_repeat('f# 10#', 20)}",
        f"HPEXPIREAT {key} 4000000000000 FIELDS 20 {_repeat('f#', 20)}",
    ],
    "list": lambda key: [f"RPUSH {key} {_repeat('e#', 50)}"],
    "ids": lambda key: [f"RPUSH {key} " + " ".join(str(n * 37 % 100) for n in range(100))],
    "set": lambda key: [f"SADD {key} {_list_members(key, 'm#')}"],
    "zset": lambda key: [f"ZADD {key} {_list_members(key, '# m#')}"],
    "names": lambda key: [f"ZADD {key} {_repeat('0 m#', 50)}"],
    "geo": lambda key: [f"GEOADD {key} " + " ".join(f"{13 + n % 7 / 100} {52 + n // 7 / 100} p{n}" for n in range(50))],
    "hll": lambda key: [f"PFADD {key} {_list_members(key, 'v#')}"],
    "stream": _fill_stream,
    "pending": lambda key: [*_fill_stream(key), f"XREADGROUP GROUP g c STREAMS {key} >"],
    "group": lambda key: [f"XGROUP CREATE {key} g $ MKSTREAM", f"XGROUP CREATECONSUMER {key} g c"],
    "array": lambda key: [f"ARINSERT {key} {_repeat('1#', 50)}"],
    "doc": lambda key: [f"JSON.SET {key} $ {json.dumps(_DOCUMENT, separators=(',', ':')).replace(' ', '_')}"],
    "bloom": lambda key: [f"BF.RESERVE {key} 0.01 1000", f"BF.MADD {key} {_repeat('v#', 10)}"],
    "cuckoo": lambda key: [f"CF.RESERVE {key} 1000", f"CF.INSERT {key} ITEMS {_repeat('v#', 20)}"],
    "sketch": lambda key: [f"CMS.INITBYDIM {key} 500 5", f"CMS.INCRBY {key} {_repeat('v# 3', 10)}"],
    "words": lambda key: [f"FT.SUGADD {key} v{n} {n + 1}" for n in range(20)],
    "series": lambda key: _fill_series(key, 100),
    "history": lambda key: _fill_series(key, 5000),
    "topk": lambda key: [f"TOPK.RESERVE {key} 10 100 5 0.9", f"TOPK.INCRBY {key} {_repeat('v# 1#', 10)}"],
    "digest": lambda key: [f"TDIGEST.CREATE {key}", f"TDIGEST.ADD {key} {_repeat('#.5', 200)}"],
    "vectors": lambda key: [f"VADD {key} {_make_vector(n)} e{n} SETATTR " + f'{{"n":{n}}}' for n in range(20)],
    "keyspace": lambda key: [f"MSET {_repeat('user:# 1', 1900)} {_repeat('cart:# 1', 100)}"],
    "lfu": lambda key: ["CONFIG SET maxmemory-policy allkeys-lfu"],
    "weights": lambda key: ["MSET " + " ".join(f"weight:{n} {n * 53 % 100} name:{n} n{n}" for n in range(100))],
}
"""The requests that create a key, by its prefix."""

_DATA = f"""
GET text:<k>
MGET text:<k> text:<j> none
SET out:<k> value<i> EX 600
SETNX out:<i> value
SETEX out:<k> 600 value<i>
PSETEX out:<k> 600000 value<i>
MSET a:<k> value<i> b:<k> value<i>
MSETNX a:<i> value b:<i> value
MSETEX 2 a:<k> value<i> b:<k> value<i> EX 600
GETSET text:<k> value<i>
GETDEL text:<i>
GETEX text:<k> EX 600
DIGEST text:<k>
DELEX number:<i> IFEQ 10
DELIFEQ number:<i> 10
INCREX number:<k> BYINT 1 UBOUND 100 EX 600 ENX
STRLEN text:<k>
APPEND text:<k> more
SETRANGE text:<k> 5 other
GETRANGE text:<k> 5 20
SUBSTR text:<k> 5 20
*160 LCS text:<k> text:<j>
INCR number:<k>
DECR number:<k>
INCRBY number:<k> 5
DECRBY number:<k> 5
INCRBYFLOAT number:<k> 0.25
SETBIT bits:<k> <i> 1
GETBIT bits:<k> <i>
BITCOUNT bits:<k>
BITPOS bits:<k> 1 10
BITOP AND out:<k> bits:<k> bits:<j>
BITFIELD bits:<k> INCRBY u8 #<n> 1 GET u4 0
BITFIELD_RO bits:<k> GET u8 #<n>
PFADD hll:<k> visitor<i>
PFCOUNT hll:<k>
*320 PFMERGE out:<k> hll:<k> hll:<j>

HGET hash:<k> f<n>
HMGET hash:<k> f1 f<n> none
HGETALL hash:<k>
HKEYS hash:<k>
HVALS hash:<k>
HLEN hash:<k>
HEXISTS hash:<k> f<n>
HSTRLEN hash:<k> f<n>
HSET hash:<k> f<n> value<i>
HMSET hash:<k> f<n> value<i> f19 1
HSETNX hash:<k> new<n> value
HDEL hash:<k> f<n>
HINCRBY hash:<k> f<n> 5
HINCRBYFLOAT hash:<k> f<n> 0.25
~HRANDFIELD hash:<k> 3
HSCAN hash:<k> 0
HEXPIRE hash:<k> 600 FIELDS 1 f<n>
HPEXPIRE hash:<k> 600000 FIELDS 1 f<n>
HEXPIREAT hash:<k> 4000000000 FIELDS 1 f<n>
HPEXPIREAT hash:<k> 4000000000000 FIELDS 1 f<n>
HPERSIST fields:<k> FIELDS 1 f<n>
~HTTL fields:<k> FIELDS 1 f<n>
~HPTTL fields:<k> FIELDS 1 f<n>
HEXPIRETIME fields:<k> FIELDS 1 f<n>
HPEXPIRETIME fields:<k> FIELDS 1 f<n>
HGETDEL hash:<k> FIELDS 1 f<n>
HGETEX hash:<k> EX 600 FIELDS 1 f<n>
HSETEX hash:<k> EX 600 FIELDS 1 f<n> value

LPUSH list:<k> job<i>
RPUSH list:<k> job<i>
LPUSHX list:<k> job<i>
RPUSHX list:<k> job<i>
LPOP list:<k>
RPOP list:<k>
LMPOP 2 none list:<k> LEFT COUNT 2
LMOVE list:<k> list:<j> RIGHT LEFT
RPOPLPUSH list:<k> list:<j>
LSET list:<k> <n> value
LINSERT list:<k> BEFORE e25 value<i>
LREM list:<k> 1 e<n>
LTRIM list:<k> 1 -1
LLEN list:<k>
LINDEX list:<k> <n>
LRANGE list:<k> 0 9
LPOS list:<k> e25
BLPOP list:<k> 1
BRPOP list:<k> 1
BLMOVE list:<k> list:<j> RIGHT LEFT 1
BRPOPLPUSH list:<k> list:<j> 1
BLMPOP 1 2 none list:<k> LEFT

SADD set:<k> new<n>
SREM set:<k> m<n>
SMOVE set:<k> out:<k> m<n>
SCARD set:<k>
SISMEMBER set:<k> m<n>
SMISMEMBER set:<k> m<n> m30 none
~SMEMBERS set:<k>
~SPOP set:<k>
~SRANDMEMBER set:<k> 3
~SSCAN set:<k> 0 COUNT 100
~SINTER set:<k> set:<j>
SINTERCARD 2 set:<k> set:<j>
SINTERSTORE out:<k> set:<k> set:<j>
~SUNION set:<k> set:<j>
SUNIONSTORE out:<k> set:<k> set:<j>
~SDIFF set:<k> set:<j>
SDIFFSTORE out:<k> set:<k> set:<j>

ZADD zset:<k> <i> new<n>
ZINCRBY zset:<k> 7 m<n>
ZREM zset:<k> m<n>
ZPOPMIN zset:<k>
ZPOPMAX zset:<k>
ZMPOP 2 none zset:<k> MIN COUNT 2
ZCARD zset:<k>
ZSCORE zset:<k> m<n>
ZMSCORE zset:<k> m<n> m30 none
ZRANK zset:<k> m<n>
ZREVRANK zset:<k> m<n>
~ZRANDMEMBER zset:<k> 3
ZSCAN zset:<k> 0
ZRANGE zset:<k> 0 9 WITHSCORES
ZREVRANGE zset:<k> 0 9 WITHSCORES
ZRANGEBYSCORE zset:<k> 10 19
ZREVRANGEBYSCORE zset:<k> 19 10
ZRANGEBYLEX names:<k> [m1 (m2
ZREVRANGEBYLEX names:<k> (m2 [m1
ZRANGESTORE out:<k> zset:<k> 0 9
ZCOUNT zset:<k> 10 19
ZLEXCOUNT names:<k> [m1 (m2
ZREMRANGEBYRANK zset:<k> 0 1
ZREMRANGEBYSCORE zset:<k> -inf <n>
ZREMRANGEBYLEX names:<k> [m<n> [m<n>
ZUNION 2 zset:<k> zset:<j> WITHSCORES
ZUNIONSTORE out:<k> 2 zset:<k> zset:<j> WEIGHTS 1 2
ZINTER 2 zset:<k> zset:<j> WITHSCORES
ZINTERSTORE out:<k> 2 zset:<k> set:<j>
ZINTERCARD 2 zset:<k> zset:<j>
ZDIFF 2 zset:<k> zset:<j>
ZDIFFSTORE out:<k> 2 zset:<k> zset:<j>
BZPOPMIN zset:<k> 1
BZPOPMAX zset:<k> 1
BZMPOP 1 2 none zset:<k> MIN

GEOADD geo:<k> 13.0<n> 52.01 new<n>
GEODIST geo:<k> p<n> p40 km
GEOHASH geo:<k> p<n>
GEOPOS geo:<k> p<n>
GEOSEARCH geo:<k> FROMLONLAT 13.031 52.032 BYRADIUS 2 km ASC COUNT 10
GEOSEARCHSTORE out:<k> geo:<k> FROMLONLAT 13.031 52.032 BYRADIUS 2 km ASC COUNT 10
GEORADIUS geo:<k> 13.031 52.032 2 km WITHDIST ASC
GEORADIUS_RO geo:<k> 13.031 52.032 2 km WITHDIST ASC
~GEORADIUSBYMEMBER geo:<k> p24 2 km ASC
~GEORADIUSBYMEMBER_RO geo:<k> p24 2 km ASC

~XADD stream:<k> * user u<i> action click
XTRIM stream:<k> MINID <n>
XSETID stream:<k> 10<i>-1
XLEN stream:<k>
XRANGE stream:<k> - + COUNT 10
XREVRANGE stream:<k> + - COUNT 10
XREAD COUNT 10 STREAMS stream:<k> 5-0
XREADGROUP GROUP g c COUNT 1 STREAMS stream:<k> >
XGROUP CREATE stream:<k> new<n> $
XGROUP SETID stream:<k> g <n>
XGROUP DESTROY group:<i> g
XGROUP CREATECONSUMER stream:<k> g worker<n>
XGROUP DELCONSUMER group:<i> g c
XACK pending:<k> g <n>-1
XPENDING pending:<k> g
XCLAIM pending:<k> g other 0 <n>-1
XAUTOCLAIM pending:<k> g other 0 <n>-0 COUNT 2
XNACK pending:<k> g FAIL IDS 1 <n>-1
XDEL stream:<k> <n>-1
XDELEX stream:<k> IDS 1 <n>-1
XACKDEL pending:<k> g IDS 1 <n>-1
~XINFO CONSUMERS pending:<k> g
XINFO GROUPS pending:<k>
~XINFO STREAM stream:<k>
XCFGSET stream:<k> IDMP-DURATION 10<n>

DEL text:<i>
UNLINK hash:<i>
EXISTS text:<k>
TOUCH text:<k>
TYPE hash:<k>
*64 ~KEYS cart:* # keyspace:0
~SCAN 0 MATCH cart:* COUNT 100 # keyspace:0
~RANDOMKEY # keyspace:0
RENAME text:<i> out:<i>
RENAMENX text:<i> out:<i>
*320 SORT ids:<k> BY weight:* GET name:* # weights:0
*320 SORT_RO ids:<k> DESC LIMIT 0 10
EXPIRE text:<k> 600
PEXPIRE text:<k> 600000
EXPIREAT text:<k> 4000000000
PEXPIREAT text:<k> 4000000000000
PERSIST volatile:<i>
~TTL volatile:<k>
~PTTL volatile:<k>
EXPIRETIME volatile:<k>
PEXPIRETIME volatile:<k>
MOVE text:<i> 1
COPY hash:<k> out:<k> REPLACE
~DUMP hash:<k>
RESTORE out:<k> 0 <dump> REPLACE
OBJECT ENCODING hash:<k>
~OBJECT IDLETIME hash:<k>
~OBJECT FREQ hash:<k> # lfu:0
OBJECT REFCOUNT hash:<k>
~MEMORY USAGE hash:<k>
WAIT 0 0
WAITAOF 0 0 0

ARSET array:<k> <n> value
ARMSET array:<k> <n> value 60 other
ARGET array:<k> <n>
ARMGET array:<k> <n> 30 99
ARDEL array:<k> <n>
ARDELRANGE array:<k> <n> <n>
ARLEN array:<k>
ARCOUNT array:<k>
~ARINFO array:<k>
ARINSERT array:<k> value
ARRING array:<k> 50 value
ARNEXT array:<k>
ARSEEK array:<k> <n>
ARLASTITEMS array:<k> 10
ARGETRANGE array:<k> 10 19
ARSCAN array:<k> 0 100 LIMIT 10
ARGREP array:<k> 0 100 MATCH 12
AROP array:<k> 0 100 SUM

VADD vectors:<k> {_make_vector(77)} new<n>
VREM vectors:<k> e<n>
VSETATTR vectors:<k> e<n> {{"n":<i>}}
~VSIM vectors:<k> ELE e<n> COUNT 5
VCARD vectors:<k>
VDIM vectors:<k>
~VEMB vectors:<k> e<n>
VGETATTR vectors:<k> e<n>
~VINFO vectors:<k>
VISMEMBER vectors:<k> e<n>
~VLINKS vectors:<k> e<n>
~VRANDMEMBER vectors:<k> 3
VRANGE vectors:<k> - + 10

TDIGEST.CREATE out:<i>
TDIGEST.RESET digest:<k>
TDIGEST.ADD digest:<k> <i>.25
*320 TDIGEST.MERGE out:<k> 2 digest:<k> digest:<j> OVERRIDE
TDIGEST.MIN digest:<k>
TDIGEST.MAX digest:<k>
TDIGEST.QUANTILE digest:<k> 0.5 0.99
TDIGEST.CDF digest:<k> 50
TDIGEST.RANK digest:<k> 50
TDIGEST.REVRANK digest:<k> 50
TDIGEST.BYRANK digest:<k> 50
TDIGEST.BYREVRANK digest:<k> 50
~TDIGEST.TRIMMED_MEAN digest:<k> 0.1 0.9
~TDIGEST.INFO digest:<k>

MULTI | INCR number:<k> | EXEC
MULTI | INCR number:<k> | DISCARD
WATCH text:<k> | UNWATCH
EVAL {SCRIPT} 1 text:<k>
EVAL_RO {SCRIPT} 1 text:<k>
EVALSHA <sha> 1 text:<k>
EVALSHA_RO <sha> 1 text:<k>
SCRIPT LOAD {SCRIPT}
SCRIPT EXISTS <sha>
FCALL read 1 text:<k>
FCALL_RO read 1 text:<k>
PUBLISH news message<i>
SPUBLISH news message<i>
SUBSCRIBE news<k> | UNSUBSCRIBE news<k>
PSUBSCRIBE news<k>* | PUNSUBSCRIBE news<k>*
SSUBSCRIBE news<k> | SUNSUBSCRIBE news<k>
PUBSUB CHANNELS
PUBSUB NUMPAT
PUBSUB NUMSUB news
PUBSUB SHARDCHANNELS
PUBSUB SHARDNUMSUB news
"""

_MODULES = """
JSON.SET out:<k> $ {"id":<i>,"name":"Ada","tags":["a","b"],"address":{"city":"London"}}
JSON.SET doc:<k> $.address.city "City<i>"
JSON.MSET doc:<k> $.visits <i> doc:<j> $.name "Name<i>"
JSON.MERGE doc:<k> $.address {"zip":"Z<i>"}
JSON.DEL doc:<k> $.tags[0]
JSON.FORGET doc:<k> $.tags[-1]
JSON.CLEAR doc:<i> $.tags
JSON.GET doc:<k>
JSON.GET doc:<k> $.address.city
JSON.GET doc:<k> .name
JSON.GET doc:<k> $.cart[*].price
JSON.MGET doc:<k> doc:<j> $.name
JSON.RESP doc:<k> $.address
JSON.ARRAPPEND doc:<k> $.tags "new<n>"
JSON.ARRINSERT doc:<k> $.tags 1 "new<n>"
JSON.ARRPOP doc:<k> $.tags
JSON.ARRTRIM doc:<k> $.tags 1 -1
JSON.ARRLEN doc:<k> $.tags
JSON.ARRINDEX doc:<k> $.tags "tag<n>"
JSON.TYPE doc:<k> $.cart
JSON.NUMINCRBY doc:<k> $.visits 1
JSON.NUMINCRBY doc:<k> $.cart[*].price 0.5
JSON.NUMMULTBY doc:<k> $.visits 2
JSON.NUMPOWBY doc:<k> $.cart[1].count 2
JSON.TOGGLE doc:<k> $.active
JSON.STRAPPEND doc:<k> $.name "x"
JSON.STRLEN doc:<k> $.name
JSON.OBJKEYS doc:<k> $
JSON.OBJLEN doc:<k> $.address

BF.RESERVE out:<i> 0.01 1000
BF.ADD bloom:<k> item<i>
BF.MADD bloom:<k> a<i> b<i> c<i>
BF.INSERT bloom:<k> ITEMS a<i> b<i>
BF.EXISTS bloom:<k> v<n>
BF.MEXISTS bloom:<k> v<n> v1 none
BF.CARD bloom:<k>
~BF.INFO bloom:<k>
CF.RESERVE out:<i> 1000
CF.ADD cuckoo:<k> item<i>
CF.ADDNX cuckoo:<k> item<i>
CF.INSERT cuckoo:<k> ITEMS a<i> b<i>
CF.INSERTNX cuckoo:<k> ITEMS a<i> b<i>
CF.EXISTS cuckoo:<k> v<n>
CF.MEXISTS cuckoo:<k> v<n> v1 none
CF.COUNT cuckoo:<k> v<n>
CF.DEL cuckoo:<k> v<n>
~CF.INFO cuckoo:<k>
CMS.INITBYDIM out:<i> 500 5
CMS.INITBYPROB out:<i> 0.01 0.01
CMS.INCRBY sketch:<k> v<n> 1
CMS.QUERY sketch:<k> v<n> v1
*320 CMS.MERGE sketch:<k> 1 sketch:<j>
CMS.INFO sketch:<k>
FT.SUGADD words:<k> v<n> 1 INCR
FT.SUGGET words:<k> v1
FT.SUGLEN words:<k>
FT.SUGDEL words:<k> v<n>
TOPK.RESERVE out:<i> 10
TOPK.ADD topk:<k> v<n>
~TOPK.INCRBY topk:<k> v<n> 3
TOPK.QUERY topk:<k> v<n> v1
TOPK.COUNT topk:<k> v<n> v1
TOPK.LIST topk:<k> WITHCOUNT
TOPK.INFO topk:<k>
TS.CREATE out:<i> RETENTION 60000 LABELS unit C
TS.ALTER series:<k> RETENTION 1<i>000000
TS.ADD series:<k> 1<n>000000 2<n>.5
TS.MADD series:<k> 1<i>000000 2<n>.5 series:<j> 1<i>000001 7
TS.INCRBY series:<k> 1 TIMESTAMP 1<n>000000
TS.DECRBY series:<k> 1 TIMESTAMP 1<n>000000
TS.DEL series:<k> 1<n>000 1<n>500
TS.CREATERULE series:<k> series:<j> AGGREGATION avg 60000 | TS.DELETERULE series:<k> series:<j>
TS.GET series:<k>
TS.RANGE series:<k> 50000 70000
*320 TS.RANGE history:<k> - + AGGREGATION max 60000
TS.REVRANGE series:<k> - + COUNT 10
~TS.INFO series:<k>
TS.QUERYINDEX rack=1 # series:<k>
TS.MGET FILTER rack=1 # series:<k>
*320 TS.MRANGE - + AGGREGATION max 10000 FILTER rack=1 # series:<k>
*320 TS.MREVRANGE - + COUNT 10 FILTER rack=1 GROUPBY unit REDUCE max # series:<k>
TIMESERIES.REFRESHCLUSTER
"""

_CONNECTION = f"""
PING
ECHO hello
AUTH default secret
~HELLO 2
SELECT 0
RESET
~CLIENT ID
CLIENT SETNAME web<k>
CLIENT GETNAME
CLIENT SETINFO LIB-NAME redis-py
CLIENT CAPA redirect
CLIENT NO-EVICT off
CLIENT NO-TOUCH off
CLIENT REPLY ON
CLIENT TRACKING ON | CLIENT TRACKING OFF
~CLIENT INFO
*320 ~CLIENT LIST
ACL WHOAMI
DBSIZE # keyspace:0
~TIME
~ROLE
~LASTSAVE
*160 ~INFO
*320 ~INFO server
*320 ~INFO replication
*320 ~INFO memory
*320 ~INFO keyspace # keyspace:0
CONFIG GET maxmemory-policy
*64 ~CONFIG GET *
~SLOWLOG LEN
~SLOWLOG GET 0
LATENCY LATEST
~MODULE LIST
*16 ~COMMAND
*16 ~COMMAND DOCS
~COMMAND COUNT
~COMMAND INFO get
COMMAND GETKEYS MSET a 1 b 2
*160 FLUSHDB
*160 FLUSHALL

!GET hash:<k>
!INCR text:<k>
!SET out:<k> value EX never
!GET
!NOSUCHCOMMAND argument
!EVALSHA 0000000000000000000000000000000000000000 0
!XGROUP CREATE stream:<k> g $
~EVAL {FAILING_SCRIPT} 1 text:<k>
"""

_CLUSTER = """
~CLUSTER SLOTS
~CLUSTER SHARDS
~CLUSTER NODES
~CLUSTER INFO
~CLUSTER MYID
CLUSTER KEYSLOT user:<i>
CLUSTER COUNTKEYSINSLOT 100
CLUSTER GETKEYSINSLOT 100 10
~CLUSTERSCAN 0-{local}-0 SLOT 2241
READONLY | READWRITE
ASKING | GET {local}<k>
GET {local}<k>
!GET {remote}<k>
!GET {moved}<k>
!MGET {local}<k> {remote}<k>
"""

NOT_MEASURED = {
    "It is for administration or debugging, and clients do not send it by themselves": """
        acl client|caching client|getredir client|import-source client|maint_notifications client|trackinginfo
        cluster|myshardid cluster|links cluster|slot-stats command|getkeysandflags command|list function lolwut memory script
        cluster|handovers
        discarded swapdb trimslots json.debug bf.debug cf.debug bf.scandump bf.loadchunk cf.scandump cf.loadchunk
    """,
    "The benchmark of search measures it, or it defines or describes an index": """
        ft.search ft.aggregate ft.cursor ft.create ft.alter ft.dropindex ft.drop ft.aliasadd ft.aliasupdate ft.aliasdel
        ft.synupdate ft.syndump ft._list ft.info ft.tagvals ft.explain ft.explaincli ft._createifnx ft._alterifnx
        ft._dropindexifx ft._dropifx ft._aliasaddifnx ft._aliasdelifx
    """,
    "It always fails, because it is not supported": """
        ft.add ft.del ft.get ft.mget ft.synadd ft.hybrid ft.profile ft.spellcheck ft.dictadd ft.dictdel ft.dictdump
    """,
    "None of the compared servers has it": "lmovem blmovem sunioncard sdiffcard",
    "It is sent by, or waits for, another server": "migrate restore-asking xidmprecord",
    "It ends the connection, which the benchmark of connections measures": "quit",
}
"""Commands without a row, by reason, apart from HELP and those flagged ADMIN. A container stands for its subcommands."""

LIBRARY = (
    "#!lua name=rows\nredis.register_function{function_name='read', flags={'no-writes'}, "
    "callback=function(keys) return redis.call('get', keys[1]) end}"
)


@dataclass(frozen=True)
class Row:
    """One row. `needs` names the fixtures that its requests do not."""

    text: str
    steps: int
    varies: bool
    fails: bool
    needs: tuple[str, ...]

    def list_requests(self, step: int) -> list[list[str]]:
        """Return the arguments of each request of a step. `<sha>` and `<dump>` remain, since a server supplies them."""
        text = self.text
        for name, value in (("i", step), ("k", step % KEY_COUNT), ("j", (step + 1) % KEY_COUNT), ("n", step // KEY_COUNT)):
            text = text.replace(f"<{name}>", str(value))
        return [request.split() for request in text.split(" | ")]

    def list_setup(self, steps: int) -> Iterator[str]:
        """Yield the requests that create the keys for the first `steps` steps."""
        arguments = [argument for step in range(steps) for request in self.list_requests(step) for argument in request]
        for key in dict.fromkeys([*self.needs, *arguments]):
            prefix, _, number = key.partition(":")
            if prefix in FIXTURES and number.isdigit():
                yield from FIXTURES[prefix](key)


def _parse_rows(lines: str) -> dict[str, Row]:
    rows = {}
    for steps, mark, text, needs in re.findall(r"^(?:\*(\d+) )?([~!]?)(.+?)(?: # (.*))?$", lines, re.MULTILINE):
        rows[text] = Row(text, int(steps or STEPS), mark == "~", mark == "!", tuple(needs.split()))
    return rows


CORE_ROWS = _parse_rows(_DATA + _CONNECTION)
MODULE_ROWS = _parse_rows(_MODULES)
"""JSON, Bloom and cuckoo filters, count-min sketches and top-k, which have their own target."""
CLUSTER_ROWS = _parse_rows(_CLUSTER)
"""Sent to the first of three primaries. It owns the slots of `{local}` and `{moved}`, and is migrating the latter."""
ROWS = CORE_ROWS | MODULE_ROWS | CLUSTER_ROWS
