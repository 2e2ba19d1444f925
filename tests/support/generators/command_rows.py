"""The command table: calls of each command, with small and large results, and the usual errors.

`row_format.py` explains the notation. The benchmark times the rows (`tests/bench/command_table.py`), and
`tests/system/resources` checks their growth, their peak memory, and that they stay on the fast path.
"""

from tests.support.generators.row_fixtures import make_vector
from tests.support.generators.row_format import parse_rows

SCRIPT = "return(redis.call('get',KEYS[1]))"
FAILING_SCRIPT = "return(redis.pcall('incr',KEYS[1]).err)"

_DATA = f"""
GET text:<k>
GET none
MGET line:<k> line:<j> none
[N] MGET <user:#> # keyspace:0
SET out:<k> value<i> EX 600
SET line:<k> value<i> XX GET KEEPTTL
SET hash:<i> value
SETNX out:<i> value
SETEX out:<k> 600 value<i>
PSETEX out:<k> 600000 value<i>
MSET a:<k> value<i> b:<k> value<i>
[N] MSET <out:#,#>
MSETNX a:<i> value b:<i> value
MSETEX 2 a:<k> value<i> b:<k> value<i> EX 600
GETSET line:<k> value<i>
GETDEL text:<i>
GETEX text:<k> EX 600
[N] DIGEST text:<k>
DELEX number:<i> IFEQ 10
DELIFEQ number:<i> 10
INCREX number:<k> BYINT 1 UBOUND 100 EX 600 ENX
STRLEN text:<k>
APPEND text:<k> more
SETRANGE text:<k> 5 other
GETRANGE text:<k> 5 20
[N] GETRANGE text:<k> 1 -1
SUBSTR text:<k> 5 20
*64 LCS line:<k> line:<j>
*64 LCS line:<k> line:<j> IDX
INCR number:<k>
DECR number:<k>
INCRBY number:<k> 5
DECRBY number:<k> 5
INCRBYFLOAT number:<k> 0.25

SETBIT bits:<k> <n> 1
GETBIT bits:<k> <n>
[N] BITCOUNT bits:<k>
BITCOUNT bits:<k> 3 70 BIT
[N] BITPOS bits:<k> 1 1
BITPOS bits:<k> 0
[N] BITOP AND out:<k> bits:<k> bits:<j>
[N] BITOP NOT out:<k> bits:<k>
[N] BITOP ONE out:<k> bits:<k> bits:<j> text:<k>
BITFIELD bits:<k> INCRBY u8 #<n> 1 GET u4 0
BITFIELD bits:<k> OVERFLOW SAT SET i16 <n> 100
BITFIELD_RO bits:<k> GET u8 #<n>
PFADD hll:<k> visitor<i>
[element] PFADD out:<i> <v#>
PFCOUNT hll:<k>
*160 PFADD hll:<k> visitor<i> | PFCOUNT hll:<k>
*64 PFCOUNT hll:<k> hll:<j>
*64 PFMERGE out:<k> hll:<k> hll:<j>

HGET hash:<k> f<n>
HGET fields:<k> f<n>
HMGET hash:<k> f1 f<n> none
[N] HMGET hash:<k> <f#>
[N] ~HGETALL hash:<k>
[N] ~HGETALL fields:<k>
[N] ~HKEYS hash:<k>
[N] ~HVALS hash:<k>
HLEN hash:<k>
HEXISTS hash:<k> f<n>
HSTRLEN hash:<k> f<n>
HSET hash:<k> f<n> value<i>
HSET fields:<k> f<n> value<i>
[N] HSET out:<i> <f#,#>
HMSET hash:<k> f<n> value<i> f9 1
HSETNX hash:<k> new<n> value
HDEL hash:<k> f<n>
HINCRBY hash:<k> f<n> 5
HINCRBYFLOAT hash:<k> f<n> 0.25
~HRANDFIELD hash:<k> 3
~HRANDFIELD hash:<k> -3 WITHVALUES
[N] ~HRANDFIELD hash:<k> <h> WITHVALUES
~HSET hash:<k> new<n> value | HRANDFIELD hash:<k>
~HSCAN hash:<k> 0
[N] ~HSCAN hash:<k> 0 MATCH f1* COUNT <s> NOVALUES
HEXPIRE hash:<k> 600 FIELDS 1 f<n>
[N] HEXPIRE hash:<i> 600 FIELDS <s> <f#>
HPEXPIRE fields:<k> 600000 LT FIELDS 1 f<n>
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
[N] RPUSH out:<i> <e#>
LPUSHX list:<k> job<i>
RPUSHX list:<k> job<i>
LPOP list:<k>
[N] LPOP list:<i> <h>
RPOP list:<k>
LMPOP 2 none list:<k> LEFT COUNT 2
LMOVE list:<k> list:<j> RIGHT LEFT
LMOVEM list:<k> list:<j> RIGHT LEFT COUNT 2 OBO
RPOPLPUSH list:<k> list:<j>
LSET list:<k> <n> value
[N] LSET list:<k> <h> value
LINSERT list:<k> BEFORE e5 value<i>
[N] LINSERT list:<k> AFTER e<h> value<i>
LREM list:<k> 1 e<n>
[N] LREM list:<k> 0 e<n>
LTRIM list:<k> 1 -1
[N] LTRIM list:<i> 0 4
LLEN list:<k>
LINDEX list:<k> <n>
[N] LINDEX list:<k> <h>
LRANGE list:<k> 0 9
LRANGE list:<k> -10 -1
[N] LRANGE list:<k> 0 -1
LPOS list:<k> e5
[N] LPOS list:<k> e5 RANK -1 COUNT 0
BLPOP list:<k> 1
BRPOP list:<k> 1
BLMOVE list:<k> list:<j> RIGHT LEFT 1
BLMOVEM list:<k> list:<j> RIGHT LEFT 1 COUNT 2 OBO
BRPOPLPUSH list:<k> list:<j> 1
BLMPOP 1 2 none list:<k> LEFT

SADD set:<k> new<n>
SADD integers:<k> -1<n>
[N] SADD out:<i> <m#>
SREM set:<k> m<n>
SMOVE set:<k> out:<k> m<n>
SCARD set:<k>
SISMEMBER set:<k> m<n>
SISMEMBER integers:<k> <n>
SMISMEMBER set:<k> m<n> m7 none
[N] ~SMEMBERS set:<k>
[N] ~SMEMBERS integers:<k>
~SPOP set:<k>
[N] ~SPOP set:<i> <h>
~SADD set:<k> new<n> | SPOP set:<k>
~SRANDMEMBER set:<k> 3
~SRANDMEMBER set:<k> -3
[N] ~SRANDMEMBER set:<k> <h>
~SSCAN set:<k> 0 COUNT 20
[N] ~SSCAN set:<k> 0 MATCH m1* COUNT <s>
[N] ~SINTER set:<k> set:<j>
[N] ~SINTER integers:<k> integers:<j>
SINTER set:<k> pair:<k>
[N] SINTERCARD 2 set:<k> set:<j>
SINTERCARD 2 set:<k> set:<k> LIMIT 1
[N] SINTERSTORE out:<k> set:<k> set:<j>
SINTERSTORE out:<k> set:<k> pair:<k>
[N] ~SUNION set:<k> set:<j>
[N] SUNIONCARD 2 set:<k> set:<j>
[N] SUNIONSTORE out:<k> set:<k> set:<j>
[N] SUNIONSTORE out:<k> integers:<k> integers:<j>
[N] ~SDIFF set:<k> set:<j>
SDIFF pair:<k> set:<k>
[N] SDIFFCARD 2 set:<k> set:<j>
[N] SDIFFSTORE out:<k> set:<k> set:<j>
[N] SDIFFSTORE out:<k> set:<k> pair:<k>

ZADD zset:<k> <i> new<n>
ZADD zset:<k> GT CH <h> m<n>
[member] ZADD out:<i> <#,m#>
ZINCRBY zset:<k> 7 m<n>
ZREM zset:<k> m<n>
ZPOPMIN zset:<k>
[N,M] ZPOPMIN zset:<i> <h>
ZPOPMAX zset:<k>
ZMPOP 2 none zset:<k> MIN COUNT 2
ZCARD zset:<k>
ZSCORE zset:<k> m<n>
ZMSCORE zset:<k> m<n> m7 none
ZRANK zset:<k> m<n>
ZREVRANK zset:<k> m<n> WITHSCORE
~ZRANDMEMBER zset:<k> 3
[N] ~ZRANDMEMBER zset:<k> <h> WITHSCORES
~ZSCAN zset:<k> 0
[N] ~ZSCAN zset:<k> 0 COUNT <s>
ZRANGE zset:<k> 0 9 WITHSCORES
[N,M] ZRANGE zset:<k> 0 -1
[N,M] ZRANGE zset:<k> 0 -1 WITHSCORES
ZRANGE zset:<k> +inf -inf BYSCORE REV LIMIT <h> 5
ZREVRANGE zset:<k> 0 9 WITHSCORES
ZRANGEBYSCORE zset:<k> 0 9
[N,M] ZRANGEBYSCORE zset:<k> -inf +inf
ZREVRANGEBYSCORE zset:<k> 9 0
ZRANGEBYLEX names:<k> [m1 + LIMIT 0 10
[N,M] ZRANGEBYLEX names:<k> - +
ZREVRANGEBYLEX names:<k> (m9 - LIMIT 0 10
ZRANGESTORE out:<k> zset:<k> 0 9
[N,M] ZRANGESTORE out:<k> zset:<k> 0 -1
ZCOUNT zset:<k> 2 +inf
ZLEXCOUNT names:<k> [m1 (m8
ZREMRANGEBYRANK zset:<k> 0 1
[N,M] ZREMRANGEBYRANK zset:<i> 0 -6
ZREMRANGEBYSCORE zset:<k> -inf <n>
[N,M] ZREMRANGEBYSCORE zset:<i> -inf (<h>
ZREMRANGEBYLEX names:<k> [m<n> [m<n>
[N,M] ZUNION 2 zset:<k> zset:<j> WITHSCORES
[N,M] ZUNIONSTORE out:<k> 2 zset:<k> zset:<j> WEIGHTS 1 2
[N,M] ZUNIONSTORE out:<k> 2 zset:<k> set:<j> AGGREGATE MAX
[N,M] ZINTER 2 zset:<k> zset:<j> WITHSCORES
ZINTER 2 zset:<k> pair:<k>
[N,M] ZINTERSTORE out:<k> 2 zset:<k> set:<j>
ZINTERSTORE out:<k> 2 zpair:<k> set:<k>
[N] ZINTERCARD 2 zset:<k> zset:<j>
ZINTERCARD 2 set:<k> zset:<k> LIMIT 1
[L,N] ZDIFF 2 zset:<k> zset:<j>
ZDIFF 2 zpair:<k> set:<k>
[L,N] ZDIFFSTORE out:<k> 2 zset:<k> zset:<j>
BZPOPMIN zset:<k> 1
BZPOPMAX zset:<k> 1
BZMPOP 1 2 none zset:<k> MIN

GEOADD geo:<k> 13.0<n> 52.01 new<n>
GEODIST geo:<k> p<n> p9 km
GEOHASH geo:<k> p<n>
~GEOPOS geo:<k> p<n>
*160 GEOSEARCH geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 2 km ASC COUNT 10
*160 ~GEOSEARCH geo:<k> FROMLONLAT 13.011 52.012 BYBOX 3 3 km WITHCOORD WITHDIST
*160 ~GEOSEARCH geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 900 km COUNT 5 ANY
[N,M] GEOSEARCH geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 900 km ASC COUNT 10
[N,M] ~GEOSEARCH geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 900 km ASC WITHDIST
*160 GEOSEARCHSTORE out:<k> geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 2 km ASC COUNT 10
[N,M] GEOSEARCHSTORE out:<k> geo:<k> FROMLONLAT 13.011 52.012 BYRADIUS 900 km STOREDIST
*160 GEORADIUS geo:<k> 13.011 52.012 2 km WITHDIST ASC
*160 GEORADIUS_RO geo:<k> 13.011 52.012 2 km WITHDIST ASC
*160 ~GEORADIUSBYMEMBER geo:<k> p1 2 km ASC
*160 ~GEORADIUSBYMEMBER_RO geo:<k> p1 2 km ASC

~XADD stream:<k> * user u<i> action click
~XADD stream:<k> MAXLEN <s> * user u<i> action click
~XADD pending:<k> MAXLEN ~ <s> DELREF * user u<i> action click
[N] ~XADD pending:<k> MAXLEN ~ 5 ACKED * user u<i> action click
~XADD stream:<k> IDMP producer id<i> * user u<i> action click
XIDMPRECORD stream:<k> producer id<i> 1-1
XTRIM stream:<k> MINID <n>
[N] XTRIM stream:<i> MAXLEN 5
[N] XTRIM pending:<i> MAXLEN 5 DELREF
XSETID stream:<k> 1<i>000000-1
XLEN stream:<k>
XRANGE stream:<k> - + COUNT 10
XRANGE stream:<k> <h> <h>
[N] XRANGE stream:<k> - +
XREVRANGE stream:<k> + - COUNT 10
[N] XREVRANGE stream:<k> + -
XREAD COUNT 10 STREAMS stream:<k> <h>-0
[N] XREAD STREAMS stream:<k> 0
XREADGROUP GROUP g c COUNT 1 STREAMS stream:<k> >
XREADGROUP GROUP g c COUNT 2 NOACK STREAMS stream:<k> >
[M] XREADGROUP GROUP g c STREAMS stream:<i> >
XREADGROUP GROUP g c COUNT 10 STREAMS pending:<k> 0
~XREADGROUP GROUP g other COUNT 2 CLAIM 0 STREAMS pending:<k> >
XGROUP CREATE stream:<k> new<n> $
XGROUP SETID stream:<k> g <n>
XGROUP DESTROY group:<i> g
[N] XGROUP DESTROY pending:<i> g
XGROUP CREATECONSUMER stream:<k> g worker<n>
XGROUP DELCONSUMER group:<i> g c
[N] XGROUP DELCONSUMER pending:<i> g c
XACK pending:<k> g <n>-1
[entry] XACK pending:<i> g <#-1>
XPENDING pending:<k> g
~XPENDING pending:<k> g - + 10
~XPENDING pending:<k> g <h> + 10 c
[N] ~XPENDING pending:<k> g - + <s>
[M] XPENDING pending:<k> g IDLE 9999999 - + 10
XCLAIM pending:<k> g other 0 <n>-1
XAUTOCLAIM pending:<k> g other 0 <n>-0 COUNT 2
XAUTOCLAIM pending:<k> g other 9999999 0
[N] XAUTOCLAIM pending:<i> g other 0 0 COUNT <s> JUSTID
XNACK pending:<k> g FAIL IDS 1 <n>-1
XDEL stream:<k> <n>-1
XDELEX stream:<k> IDS 1 <n>-1
XDELEX pending:<k> DELREF IDS 1 <n>-1
XACKDEL pending:<k> g ACKED IDS 1 <n>-1
~XINFO CONSUMERS pending:<k> g
XINFO GROUPS pending:<k>
~XINFO STREAM stream:<k>
*160 ~XINFO STREAM pending:<k> FULL
XCFGSET stream:<k> IDMP-DURATION 10<n>

DEL number:<i>
DEL zset:<i>
UNLINK hash:<i>
EXISTS text:<k>
TOUCH text:<k>
TYPE hash:<k>
[N] *64 KEYS user:7 # keyspace:0
[N] *64 ~KEYS user:*7 # keyspace:0
[N] *64 ~KEYS * # keyspace:0
~SCAN 0 MATCH user:1* COUNT 100 # keyspace:0
~SCAN 0 TYPE string # keyspace:0
~RANDOMKEY # keyspace:0
RENAME number:<i> out:<i>
RENAME hash:<k> out | RENAME out hash:<k>
RENAMENX number:<i> out:<i>
[N,M] SORT ids:<k>
[N,M] SORT set:<k> ALPHA STORE out:<k>
[N,M] SORT ids:<k> BY weight:* GET name:* # weights:0
[N] SORT ids:<k> BY object:*->weight LIMIT 0 10 GET # GET object:*->weight # objects:0
SORT list:<k> BY nosort LIMIT 0 10
SORT zset:<k> BY nosort LIMIT 0 10
[N] SORT_RO ids:<k> DESC LIMIT 0 10
EXPIRE text:<k> 600
PEXPIRE text:<k> 600000 NX
EXPIREAT text:<k> 4000000000
PEXPIREAT text:<k> 4000000000000
PERSIST volatile:<i>
~TTL volatile:<k>
~PTTL volatile:<k>
EXPIRETIME volatile:<k>
PEXPIRETIME volatile:<k>
MOVE number:<i> 1
MOVE set:<i> 1
COPY line:<k> out:<k> REPLACE
[N] COPY hash:<k> out:<k> REPLACE
[N] COPY list:<k> out:<k> REPLACE
[N] COPY set:<k> out:<k> REPLACE
[N] COPY zset:<k> out:<k> REPLACE
[N] COPY pending:<k> out:<k> REPLACE
[N] ~DUMP hash:<k>
[N] ~DUMP zset:<k>
[N] ~DUMP pending:<k>
[N] RESTORE out:<k> 0 <dump> REPLACE # hash:0
[N] RESTORE out:<j> 0 <dump> REPLACE # zset:0
OBJECT ENCODING hash:<k>
~OBJECT IDLETIME hash:<k>
~OBJECT FREQ hash:<k>
OBJECT REFCOUNT hash:<k>
~MEMORY USAGE hash:<k>
~MEMORY USAGE list:<k>
~MEMORY USAGE pending:<k>

ARSET array:<k> <n> value
ARMSET array:<k> <n> value 60 other
ARGET array:<k> <n>
ARMGET array:<k> <n> 30 99
ARDEL array:<k> <n>
ARDELRANGE array:<k> <n> <n>
[N] ARDELRANGE array:<i> 5 <s>
ARLEN array:<k>
ARCOUNT array:<k>
~ARINFO array:<k>
ARINSERT array:<k> value
ARRING array:<k> <s> value
ARNEXT array:<k>
ARSEEK array:<k> <n>
ARLASTITEMS array:<k> 10
ARGETRANGE array:<k> 0 9
[N] ARGETRANGE array:<k> 0 <s>
ARSCAN array:<k> 0 <s> LIMIT 10
[N] ARSCAN array:<k> 0 <s>
[N] ARGREP array:<k> 0 <s> MATCH 12
[N] AROP array:<k> 0 <s> SUM

VADD vectors:<k> {make_vector(77)} new<n>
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
*160 TDIGEST.MERGE out:<k> 2 digest:<k> digest:<j> OVERRIDE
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
WATCH list:<k> | UNWATCH
EVAL {SCRIPT} 1 line:<k>
EVAL_RO {SCRIPT} 1 line:<k>
EVALSHA <sha> 1 line:<k>
EVALSHA_RO <sha> 1 line:<k>
FCALL read 1 line:<k>
FCALL_RO read 1 line:<k>
"""

_ERRORS = f"""
!GET hash:<k>
!HSET line:<k> field value
!LPUSH set:<k> job
!ZADD list:<k> 1 member
!SINTER set:<k> list:<k>
!INCR text:<k>
!HINCRBY hash:<k> f1 much
!ZADD zset:<k> high member
!SET out:<k> value EX never
!SET out:<k> value NX XX
!LSET list:<k> <s> value
!RENAME none out
!RESTORE line:<k> 0 payload
!PFADD line:<k> visitor
!GEOADD geo:<k> 200 100 nowhere
!XADD stream:<k> 1-1 user late
!XGROUP CREATE stream:<k> g $
!XREADGROUP GROUP none c STREAMS stream:<k> >
!GET
!EVALSHA 0000000000000000000000000000000000000000 0
~EVAL {FAILING_SCRIPT} 1 line:<k>
"""

_MODULES = """
JSON.SET out:<k> $ {"id":<i>,"name":"Ada","tags":["a","b"],"address":{"city":"London"}}
JSON.SET doc:<k> $.address.city "City<i>"
JSON.MSET doc:<k> $.visits <i> doc:<j> $.name "Name<i>"
JSON.MERGE doc:<k> $.address {"zip":"Z<i>"}
[N] JSON.DEL doc:<k> $.tags[0]
JSON.FORGET doc:<k> $.tags[-1]
[N] JSON.CLEAR doc:<i> $.tags
[N] JSON.GET doc:<k>
JSON.GET doc:<k> $.address.city
JSON.GET doc:<k> .name
JSON.GET doc:<k> $.cart[*].price
JSON.MGET doc:<k> doc:<j> $.name
JSON.RESP doc:<k> $.address
JSON.ARRAPPEND doc:<k> $.tags "new<n>"
JSON.ARRINSERT doc:<k> $.tags -1 "new<n>"
[N] JSON.ARRINSERT doc:<k> $.tags 1 "new<n>"
JSON.ARRPOP doc:<k> $.tags
JSON.ARRTRIM doc:<k> $.tags 0 -2
[N] JSON.ARRTRIM doc:<k> $.tags 1 -1
JSON.ARRLEN doc:<k> $.tags
[N] JSON.ARRINDEX doc:<k> $.tags "tag<h>"
JSON.TYPE doc:<k> $.cart
JSON.NUMINCRBY doc:<k> $.visits 1
JSON.NUMINCRBY doc:<k> $.cart[*].price 0.5
JSON.NUMMULTBY doc:<k> $.visits -1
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
[n] *160 CMS.MERGE sketch:<k> 1 sketch:<j>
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
TS.ALTER series:<k> RETENTION 1<i>00000000
TS.ADD series:<k> 1<n>00000000 2<n>.5
TS.MADD series:<k> 1<i>00000000 2<n>.5 series:<j> 1<i>00000001 7
TS.INCRBY series:<k> 1 TIMESTAMP 1<n>00000000
TS.DECRBY series:<k> 1 TIMESTAMP 1<n>00000000
TS.DEL series:<k> 1<n>000 1<n>500
TS.CREATERULE series:<k> series:<j> AGGREGATION avg 60000 | TS.DELETERULE series:<k> series:<j>
TS.GET series:<k>
TS.RANGE series:<k> 1000 10000
[N] TS.RANGE series:<k> - +
[N] TS.RANGE series:<k> - + AGGREGATION max 60000
TS.REVRANGE series:<k> - + COUNT 10
~TS.INFO series:<k>
TS.QUERYINDEX rack=1 # series:<k>
TS.MGET FILTER rack=1 # series:<k>
[N] *160 TS.MRANGE - + AGGREGATION max 10000 FILTER rack=1 # series:<k>
*160 TS.MREVRANGE - + COUNT 10 FILTER rack=1 GROUPBY unit REDUCE max # series:<k>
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
*160 ~CLIENT LIST
ACL WHOAMI
DBSIZE # keyspace:0
~TIME
~ROLE
~LASTSAVE
*160 ~INFO # keyspace:0
*160 ~INFO server
*160 ~INFO replication
*160 ~INFO memory
*160 ~INFO keyspace # keyspace:0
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
*160 FLUSHALL ASYNC # keyspace:0
SWAPDB 0 0 # keyspace:0
*16 ~MEMORY STATS # keyspace:0
WAIT 0 0
WAITAOF 0 0 0
SCRIPT LOAD {SCRIPT}
SCRIPT EXISTS <sha>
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
!NOSUCHCOMMAND argument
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
        discarded trimslots json.debug bf.debug cf.debug bf.scandump bf.loadchunk cf.scandump cf.loadchunk
    """,
    "The benchmark of search measures it, or it defines or describes an index": """
        ft.search ft.aggregate ft.cursor ft.create ft.alter ft.dropindex ft.drop ft.aliasadd ft.aliasupdate ft.aliasdel
        ft.synupdate ft.syndump ft._list ft.info ft.tagvals ft.explain ft.explaincli ft._createifnx ft._alterifnx
        ft._dropindexifx ft._dropifx ft._aliasaddifnx ft._aliasdelifx
    """,
    "It always fails, because it is not supported": """
        ft.add ft.del ft.get ft.mget ft.synadd ft.hybrid ft.profile ft.spellcheck ft.dictadd ft.dictdel ft.dictdump
    """,
    "It is sent by, or waits for, another server": "migrate restore-asking",
    "It ends the connection, which the benchmark of connections measures": "quit",
}
"""Commands without a row, by reason, apart from HELP and those flagged ADMIN. A container stands for its subcommands."""

LIBRARY = (
    "#!lua name=rows\nredis.register_function{function_name='read', flags={'no-writes'}, "
    "callback=function(keys) return redis.call('get', keys[1]) end}"
)

DATA_ROWS = parse_rows(_DATA + _ERRORS)
"""The data commands and their usual errors, which stay on the fast path."""
CORE_ROWS = DATA_ROWS | parse_rows(_CONNECTION)
MODULE_ROWS = parse_rows(_MODULES)
"""JSON, time series and the probabilistic types, which have their own target."""
CLUSTER_ROWS = parse_rows(_CLUSTER)
"""Sent to the first of three primaries. It owns the slots of `{local}` and `{moved}`, and is migrating the latter."""
ROWS = CORE_ROWS | MODULE_ROWS | CLUSTER_ROWS
