"""Build one request per command from its declared syntax, group and keys, to run against large values.

`_ARGUMENT_VALUES` has the arguments that the syntax does not determine, and `_EXPLICIT_REQUESTS` has complete requests.
Each request and its reply are small, however large the data is.
"""

from __future__ import annotations

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Command
from hashslot.node.text.command_syntax import Argument, parse_syntax

_LINEAR_COMMANDS = frozenset(
    """
    GET GETDEL GETEX GETSET MGET LCS BITCOUNT BITPOS BITOP
    LINDEX LINSERT LPOS LREM LSET SDIFF SDIFFSTORE SINTER SINTERCARD SINTERSTORE SMEMBERS SUNION SUNIONSTORE
    SDIFFCARD SUNIONCARD
    HGETALL HKEYS HVALS ZDIFF ZDIFFSTORE ZINTER ZINTERCARD ZINTERSTORE ZUNION ZUNIONSTORE
    GEORADIUS GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GEOSEARCHSTORE
    COPY DUMP KEYS SORT SORT_RO SAVE FLUSHALL FLUSHDB
    BF.SCANDUMP BF.LOADCHUNK CF.SCANDUMP CF.LOADCHUNK CMS.MERGE TDIGEST.MERGE
    JSON.ARRINDEX JSON.CLEAR JSON.DEBUG JSON.DEL JSON.FORGET JSON.GET JSON.MERGE JSON.MGET JSON.MSET JSON.OBJKEYS JSON.RESP
    """.split()  # noqa: SIM905
)
"""Commands that, in Redis too, traverse a whole value or the whole keyspace, or shift everything after an element."""

_EXCLUDED_COMMANDS = frozenset(
    """
    DEL UNLINK RESTORE RESTORE-ASKING RESTORE-CHUNK TS._INSERTCHUNKS
    MIGRATE WAIT WAITAOF OBJECT|FREQ EVAL_RO EVAL EVALSHA EVALSHA_RO
    """.split()  # noqa: SIM905
)
"""Commands that involve another server or settings, or that are in `_LAST`."""

_DATA_INDEPENDENT_GROUPS = ("connection", "cluster", "pubsub", "transactions", "server", "scripting")
"""Groups whose commands do not depend on the amount of data, except for those in `_EXPLICIT_REQUESTS`."""

_KEYS = {"generic": "list", "module": "", "string": "number", "geo": "sorted-set"}
"""The key that a group's commands use, if it is not named after the group."""

_ARGUMENT_VALUES = dict(
    pair.split(":")
    for pair in """
    field:m7 member:m7 member1:m7 member2:m8 element:x item:m7 value:7 score:7 increment:1 decrement:1 count:1
    cursor:0 index:3 offset:7 start:0 end:9 stop:9 min:7 max:9 bit:1 seconds:1000 milliseconds:1000000 ttl:0
    timeout:1 unix-time-seconds:9999999999 unix-time-milliseconds:9999999999000 numkeys:1 numfields:1 numids:1
    group:g consumer:c id:7-1 min-idle-time:0 last-id:999999999-1 pivot:m7 newkey:newkey destination:destination
    destkey:destination dst:destination pattern:nothing* longitude:13.4 latitude:52.5 radius:1 path:$[3] quantile:0.5
    rank:3 reverse_rank:3 low_cut_quantile:0.1 high_cut_quantile:0.9 threshold:1000000000 db:1
    """.split()  # noqa: SIM905
)

_EXPLICIT_REQUESTS = """
    SET fresh value
    SETEX fresh 100 value
    PSETEX fresh 100000 value
    SETNX another value
    MSET fresh value
    MSETNX further value
    MSETEX 1 fresh value
    DELIFEQ fresh nothing
    DELEX fresh IFEQ nothing
    DIGEST fresh
    APPEND string x
    SETRANGE string 7 x
    GETRANGE string 0 9
    SUBSTR string 0 9
    STRLEN string
    SETBIT bitmap 7 1
    BITFIELD bitmap INCRBY u8 100 1
    BITFIELD_RO bitmap GET u8 100
    LRANGE list 0 9
    LTRIM list 1 -2
    BLMOVE list destination LEFT LEFT 1
    LMOVE list destination LEFT LEFT
    BLMOVEM list destination LEFT LEFT 1 COUNT 2 OBO
    LMOVEM list destination LEFT LEFT COUNT 2 OBO
    BLMPOP 1 1 list LEFT
    LMPOP 1 list LEFT
    RPOPLPUSH list destination
    BRPOPLPUSH list destination 1
    SMOVE set others m9
    BZMPOP 1 1 sorted-set MIN
    ZMPOP 1 sorted-set MIN
    ZRANGE sorted-set 0 9
    ZRANGESTORE destination sorted-set 0 9
    ZRANGEBYLEX flat [m7 (m70
    ZREVRANGEBYLEX flat (m70 [m7 LIMIT 0 9
    ZLEXCOUNT flat [m7 +
    ZREMRANGEBYLEX flat [m7 [m7
    ZREVRANGEBYSCORE sorted-set 9 7
    ZCOUNT sorted-set 7 +inf
    ZREMRANGEBYRANK sorted-set 3 4
    HEXPIREAT hash 9999999999 FIELDS 1 m7
    HPEXPIREAT hash 9999999999000 FIELDS 1 m8
    HRANDFIELD hash 3
    PFDEBUG ENCODING hyperloglog
    PFMERGE destination-hll hyperloglog
    XADD stream * field value
    XRANGE stream - + COUNT 3
    XREVRANGE stream + - COUNT 3
    XREAD COUNT 3 STREAMS stream 0
    XREADGROUP GROUP g c COUNT 3 STREAMS stream >
    XAUTOCLAIM stream g d 0 0 COUNT 3
    XPENDING stream g - + 3
    XGROUP CREATE stream h 0
    XGROUP DESTROY stream h
    XGROUP SETID stream g 8-1
    XGROUP DELCONSUMER stream g nobody
    XTRIM stream MINID 3-0
    XINFO STREAM stream
    XCFGSET stream IDMP-DURATION 50
    XIDMPRECORD stream p i 9-1
    ARRING array 1000000000 x
    VADD vectors VALUES 2 3 4 m7
    VSIM vectors VALUES 2 3 4
    VCARD vectors
    VDIM vectors
    VEMB vectors m7
    VGETATTR vectors m7
    VINFO vectors
    VISMEMBER vectors m7
    VLINKS vectors m7
    VRANDMEMBER vectors
    VRANGE vectors - + 5
    VSETATTR vectors m7 {"a":1}
    VREM vectors m7
    XSETID stream 9999999999999999-1
    RENAMENX newkey list
    MOVE others 1
    DBSIZE
    SWAPDB 0 0
    INFO
    MEMORY USAGE list
    MEMORY STATS
    WATCH list
    GEOADD geo 13.4 52.5 m7
    ZADD sorted-set 7.5 m7
    BF.RESERVE bf.new 0.01 100
    CF.RESERVE cf.new 100
    BF.INSERT bf ITEMS new
    CF.INSERT cf ITEMS new
    CF.INSERTNX cf ITEMS newer
    CMS.INITBYDIM cms.new 10 5
    CMS.INITBYPROB cms.newer 0.1 0.1
    FT.SUGADD words new 1
    FT.SUGGET words ne
    FT.SUGLEN words
    FT.SUGDEL words new
    TS.CREATE ts.new
    TS.ALTER ts RETENTION 0
    TS.CREATERULE ts ts.new AGGREGATION avg 10
    TS.ADD ts 100000000 7
    TS.MADD ts 100000001 7
    TS.INCRBY ts 1 TIMESTAMP 100000002
    TS.DECRBY ts 1 TIMESTAMP 100000003
    TS.DEL ts 7 9
    TS.DELETERULE ts ts.new
    TS.RANGE ts 0 9
    TS.REVRANGE ts 0 9
    TS.QUERYINDEX a=b
    TS.MGET FILTER a=b
    TS.MRANGE 0 9 FILTER a=b
    TS.MREVRANGE 0 9 FILTER a=b
    TOPK.RESERVE topk.new 5
    TDIGEST.CREATE tdigest.new
    TDIGEST.RESET tdigest.new
    JSON.ARRTRIM json $ 0 -2
    JSON.ARRAPPEND json $ 7
    JSON.ARRINSERT json $ -1 7
    JSON.ARRLEN json $
    JSON.ARRPOP json $
    JSON.OBJLEN json $[3]
    JSON.STRAPPEND json $[4] "x"
    JSON.STRLEN json $[4]
    JSON.TYPE json $[3]
"""

_LAST = """
    DEL sorted-set
    UNLINK set
    FLUSHALL ASYNC
"""
"""Requests that drop large values."""


def build_requests() -> dict[str, list[bytes]]:
    """Return one request per command, by command name, plus those in `_LAST`."""
    explicit = {
        COMMANDS.resolve(line.encode().split()).name: line.split() for line in _EXPLICIT_REQUESTS.strip().splitlines()
    }
    found: dict[str, list[str]] = {}
    for parent in COMMANDS:
        for command in parent.subcommands.values() or [parent]:
            name = command.name.upper()
            idle = command.group in _DATA_INDEPENDENT_GROUPS or name in _LINEAR_COMMANDS or name.endswith("|HELP")
            # The cost of these follows an index and its matches.
            idle |= name.startswith("FT.")
            if command.name in explicit:
                found[name] = explicit[command.name]
            elif not idle and name not in _EXCLUDED_COMMANDS:
                found[name] = _request_from_syntax(command)
    found |= {line.strip(): line.split() for line in _LAST.strip().splitlines()}
    return {name: [arg.encode() for arg in args] for name, args in found.items()}


def _request_from_syntax(command: Command) -> list[str]:
    args = command.name.upper().split("|")
    key = _KEYS.get(command.group, command.group) or command.name.partition(".")[0]
    return args + [arg for one in parse_syntax(command.syntax, len(args)) for arg in _argument_values(one, key)]


def _argument_values(argument: Argument, key: str) -> list[str]:
    if argument.optional:
        return []
    args = [argument.token] if argument.token else []
    if argument.type == "oneof":
        return args + _argument_values(argument.arguments[0], key)
    if argument.arguments:
        return args + [arg for one in argument.arguments for arg in _argument_values(one, key)]
    if argument.type == "pure-token":
        return args
    return [*args, _ARGUMENT_VALUES.get(argument.name, key if argument.type == "key" else argument.name)]
