"""Short sessions with the commands that have no keys, or whose keys need more than `syntax_requests.py` prepares.

A session leaves the node as it was. It is one line, in which " | " separates the steps:

    GET k           a request of the main client
    other: GET k    one of another client
    new: GET k      one of a client that connects for this session, and disconnects at its end
    +100            that many milliseconds pass

`<i>` is a number that differs each time, and `<reply>` the last integer in the replies so far. The other placeholders are
in `_build_values`. A line that starts with "\\" continues the previous one.
"""

from functools import cache
from hashlib import sha1

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Args
from tests.support.generators.command_rows import LIBRARY, SCRIPT
from tests.support.harness import Harness

_INDEX = "FT.CREATE idx PREFIX 1 doc SCHEMA t TEXT g TAG n NUMERIC | HSET doc1 t w<i> g <i> n <i> | HSET doc2 t w n 1"

_STANDALONE = f"""
PING | PING <i> | ECHO <i> | TIME | ROLE | LASTSAVE | LOLWUT VERSION 1 | MODULE LIST | TIMESERIES.REFRESHCLUSTER
new: HELLO 3 SETNAME <i> | new: AUTH default <i> | new: SELECT 1 | new: RESET | new: QUIT
new: CLIENT SETNAME <i> | new: CLIENT GETNAME | new: CLIENT SETINFO LIB-NAME <i> | new: CLIENT CAPA redirect
new: CLIENT NO-EVICT ON | new: CLIENT NO-TOUCH ON | new: CLIENT IMPORT-SOURCE OFF | new: CLIENT INFO | CLIENT LIST
CLIENT REPLY SKIP | ECHO <i> | CLIENT REPLY OFF | ECHO <i> | CLIENT REPLY ON
new: CLIENT ID | CLIENT KILL ID <reply>
other: CLIENT ID | other: BLPOP <i> 0 | CLIENT UNBLOCK <reply>
CLIENT PAUSE 9000 WRITE | other: SET k 1 | CLIENT UNPAUSE | DEL k
new: HELLO 3 | new: CLIENT TRACKING ON OPTIN | new: CLIENT CACHING YES | new: GET <i> | new: CLIENT TRACKINGINFO
\\ new: CLIENT GETREDIR | SET <i> 1 | DEL <i>
new: HELLO 3 | new: CLIENT TRACKING ON BCAST PREFIX <i> | SET <i> 1 | DEL <i>
new: HELLO 3 | new: CLIENT MAINT_NOTIFICATIONS ON
new: MONITOR | SET k <i> | DEL k
NOSUCHCOMMAND<i> | CLIENT <i> | GET | EVAL return(redis.error_reply('E<i>')) 0 | SCRIPT FLUSH

MULTI | SET <i> 1 | DISCARD | WATCH <i> | UNWATCH | MULTI | NOSUCHCOMMAND | EXEC
WATCH <i> | other: SET <i> 1 | MULTI | DEL <i> | EXEC | DEL <i>
new: WATCH <i> | new: MULTI | new: SET <i> 1
WAIT 0 0 | WAITAOF 0 0 0
other: WAIT 9 10 | +20
new: WAIT 9 0

other: SUBSCRIBE <i> | PUBLISH <i> a | PUBSUB CHANNELS | PUBSUB NUMSUB <i> | other: UNSUBSCRIBE
other: PSUBSCRIBE <i>* | PUBLISH <i> a | PUBSUB NUMPAT | other: PUNSUBSCRIBE <i>*
other: SSUBSCRIBE <i> | SPUBLISH <i> a | PUBSUB SHARDCHANNELS | PUBSUB SHARDNUMSUB <i> | other: SUNSUBSCRIBE
new: SUBSCRIBE <i> | new: PSUBSCRIBE <i> | new: SSUBSCRIBE <i>

SCRIPT LOAD {SCRIPT} | SCRIPT EXISTS <sha> | SCRIPT SHOW <sha> | EVALSHA <sha> 1 <i> | EVALSHA_RO <sha> 1 <i>
EVAL_RO {SCRIPT} 1 <i> | EVAL error(ARGV[1]) 0 <i> | EVAL return(cjson.decode(ARGV[1])) 0 [<i> | EVAL ( 0
EVAL return(<i>) 0 | SCRIPT FLUSH | SCRIPT DEBUG NO
FUNCTION LOAD <library> | FCALL read 1 <i> | FCALL_RO read 1 <i> | FUNCTION LIST | FUNCTION STATS | FUNCTION DELETE rows
FUNCTION RESTORE <functions> | FUNCTION LOAD REPLACE <library> | FUNCTION DUMP | FUNCTION FLUSH
SCRIPT KILL | FUNCTION KILL | FUNCTION LOAD <i>

SET <i> 1 | KEYS <i>* | SCAN 0 MATCH <i>* | RANDOMKEY | DBSIZE | FLUSHDB
SET <i> 1 | MOVE <i> 1 | SWAPDB 0 1 | COPY <i> <i> DB 1 | FLUSHALL ASYNC
SET <i> 1 PX 5 | HSETEX h<i> PX 5 FIELDS 1 a 1 | +200
CONFIG SET maxmemory-policy allkeys-lfu | SET k 1 | OBJECT FREQ k | DEL k | CONFIG SET maxmemory-policy noeviction
MIGRATE 127.0.0.1 1 <i> 0 1
BF.LOADCHUNK <i> 1 <bloom> | CF.LOADCHUNK c<i> 1 <cuckoo> | DEL <i> c<i>
TS.CREATE a<i> LABELS l <i> | TS.CREATE b<i> | TS.CREATERULE a<i> b<i> AGGREGATION avg 1 | TS.MADD a<i> 1 1 a<i> 2 2
\\ TS.QUERYINDEX l=<i> | TS.MGET FILTER l=<i> | TS.MRANGE - + FILTER l=<i> | TS.MREVRANGE - + FILTER l=<i>
\\ TS.DELETERULE a<i> b<i> | DEL a<i> b<i>
TS._INSERTCHUNKS k <i> | RESTORE-CHUNK k 0 <i>

{_INDEX} | FT.SEARCH idx w<i> | FT.EXPLAIN idx <i> | FT.EXPLAINCLI idx <i> | FT.TAGVALS idx g | FT.INFO idx | FT._LIST
\\ FT.DROPINDEX idx DD
{_INDEX} | FT.AGGREGATE idx * LOAD 1 n WITHCURSOR COUNT 1 | FT.CURSOR READ idx <reply> | FT.DROP idx
{_INDEX} | FT.ALTER idx SCHEMA ADD u TEXT | FT._ALTERIFNX idx SCHEMA ADD u TEXT | FT.SYNUPDATE idx <i> w | FT.SYNDUMP idx
\\ FT.ALIASADD <i> idx | FT.ALIASUPDATE <i> idx | FT.ALIASDEL <i> | FT._ALIASADDIFNX <i> idx | FT._ALIASDELIFX <i>
\\ FT._DROPINDEXIFX idx DD
FT._CREATEIFNX <i> SCHEMA t TEXT | FT._DROPIFX <i> KEEPDOCS | FT.CONFIG GET TIMEOUT
FT.ADD | FT.DEL | FT.GET | FT.MGET | FT.SYNADD | FT.HYBRID | FT.PROFILE | FT.SPELLCHECK | FT.DICTADD | FT.DICTDEL
\\ FT.DICTDUMP | FT._GATHER <i> | FT._CATALOG <i> | FT._SETCATALOG 1 <i> | FT._FORWARD 2 <i>

ACL SETUSER <i> on >a ~<i> +get | new: AUTH <i> a | new: GET <i> | new: GET k | ACL DRYRUN <i> GET k | ACL GETUSER <i>
\\ ACL LIST | ACL USERS | ACL DELUSER <i>
AUTH <i> a | ACL LOG 1 | ACL WHOAMI | ACL CAT hyperloglog | ACL GENPASS
ACL SAVE | ACL LOAD | CONFIG REWRITE
CONFIG GET <i>* | CONFIG SET maxclients 100 | CONFIG SET <i> 1 | CONFIG RESETSTAT
COMMAND COUNT | COMMAND INFO get | COMMAND DOCS get | COMMAND LIST FILTERBY PATTERN <i> | COMMAND GETKEYS GET <i>
\\ COMMAND GETKEYSANDFLAGS GET <i>
INFO | INFO <i>
MEMORY STATS
MEMORY DOCTOR
MEMORY MALLOC-STATS
MEMORY PURGE
CONFIG SET slowlog-log-slower-than 0 | ECHO <i> | CONFIG SET slowlog-log-slower-than 10000
SLOWLOG GET 1 | SLOWLOG LEN | SLOWLOG RESET | COMMANDLOG GET 1 SLOW | COMMANDLOG LEN SLOW | COMMANDLOG RESET SLOW
LATENCY LATEST | LATENCY HISTORY <i> | LATENCY GRAPH <i> | LATENCY DOCTOR | LATENCY HISTOGRAM get | LATENCY RESET
HOTKEYS START METRICS 1 CPU | GET <i> | HOTKEYS STOP | HOTKEYS GET | HOTKEYS RESET
SET k 1 | DEBUG OBJECT k | DEBUG DIGEST | DEL k
PFSELFTEST
SAVE
BGSAVE | +200
BGREWRITEAOF | +200
MODULE LOAD <i> | MODULE LOADEX <i> | MODULE UNLOAD <i> | SHUTDOWN ABORT | FAILOVER ABORT
REPLICAOF NO ONE | SLAVEOF NO ONE
new: REPLCONF capa eof | new: PSYNC ? -1 | +200
new: SYNC | +200
"""

_CLUSTER = """
CLUSTER INFO | CLUSTER NODES | CLUSTER SLOTS | CLUSTER SHARDS | CLUSTER LINKS | CLUSTER MYID | CLUSTER MYSHARDID
CLUSTER REPLICAS <peer> | CLUSTER SLAVES <peer> | CLUSTER COUNT-FAILURE-REPORTS <peer> | CLUSTER KEYSLOT <i>
\\ CLUSTER HANDOVERS | CLUSTER GETSLOTMIGRATIONS | CLUSTER MIGRATION STATUS ALL | DISCARDED LIST
SET {b}<i> 1 | CLUSTER COUNTKEYSINSLOT 3300 | CLUSTER GETKEYSINSLOT 3300 1 | CLUSTER SLOT-STATS SLOTSRANGE 3300 3300
\\ CLUSTERSCAN 0-{b}-0 SLOT 3300 | CLUSTER FLUSHSLOT 3300
READONLY | READWRITE | ASKING | GET {d}<i> | MGET {b}<i> {c}<i>
CLUSTER SETSLOT 3300 MIGRATING <peer> | GET {b}<i> | CLUSTER SETSLOT 3300 STABLE
CLUSTER DELSLOTS 1 | CLUSTER ADDSLOTS 1 | CLUSTER DELSLOTSRANGE 1 2 | CLUSTER ADDSLOTSRANGE 1 2
CLUSTER FLUSHSLOTS | CLUSTER ADDSLOTSRANGE 0 11000 15001 16383
TRIMSLOTS RANGES 1 12000 12000
CLUSTER BUMPEPOCH | CLUSTER SAVECONFIG | CLUSTER MEET 127.0.0.1 7001
CLUSTER FORGET <i> | CLUSTER REPLICATE <i> | CLUSTER FAILOVER | CLUSTER SET-CONFIG-EPOCH 1 | CLUSTER RESET <i>
CLUSTER MIGRATESLOTS SLOTSRANGE 1 1 NODE <i> | CLUSTER CANCELSLOTMIGRATIONS | CLUSTER SYNCSLOTS <i>
DISCARDED READ <i> 0 | DISCARDED DELETE <i>
"""
"""For the first node of `two_node_cluster`."""

ONLY_REFUSED = {
    "It is not supported": """
        ft.add ft.del ft.get ft.mget ft.synadd ft.hybrid ft.profile ft.spellcheck ft.dictadd ft.dictdel ft.dictdump
        module|load module|loadex module|unload
    """,
    "Only another node can send a valid request": """
        ft._gather ft._catalog ft._setcatalog ft._forward ts._insertchunks restore-chunk cluster|syncslots
    """,
    "It needs other nodes that answer, or what they have left behind": """
        failover cluster|failover cluster|replicate cluster|migrateslots cluster|cancelslotmigrations discarded|read
    """,
    "It cannot be undone": "shutdown cluster|forget cluster|reset cluster|set-config-epoch",
    "It needs a script that is running, or a latency spike, in real time": "script|kill function|kill latency|graph",
}
"""The commands that no session runs successfully, by reason."""


def _split_sessions(table: str) -> list[str]:
    return [line for line in table.replace("\n\\", " |").splitlines() if line]


_HELP = [command.name.upper().replace("|", " ") for command in COMMANDS.iter_with_subcommands() if "|help" in command.name]
STANDALONE_SESSIONS = [*_split_sessions(_STANDALONE), *(line for line in _HELP if not line.startswith("CLUSTER"))]
CLUSTER_SESSIONS = [*_split_sessions(_CLUSTER), "CLUSTER HELP"]
SLOW_SESSIONS = ("PFSELFTEST",)


Step = tuple[str, Args] | int
"""A client's name and its request, or a number of milliseconds that pass."""


def parse_session(line: str, number: bytes) -> list[Step]:
    """Return the steps of the session `line`, with `number` for `<i>`."""
    steps: list[Step] = []
    for text in line.split(" | "):
        if text.startswith("+"):
            steps.append(int(text))
        else:
            client, _, request = text.rpartition(": ")
            args = [_build_values().get(word) or word.encode().replace(b"<i>", number) for word in request.split()]
            steps.append((client or "main", args))
    return steps


@cache
def _build_values() -> dict[str, bytes]:
    """Return the argument for each placeholder that is always the same."""
    redis = Harness()
    for request in (("FUNCTION", "LOAD", LIBRARY), ("BF.ADD", "bloom", "a"), ("CF.ADD", "cuckoo", "a")):
        redis.run(*request)
    return {
        "<library>": LIBRARY.encode(),
        "<functions>": redis.query("FUNCTION", "DUMP"),
        "<sha>": sha1(SCRIPT.encode()).hexdigest().encode(),
        "<bloom>": redis.query("BF.SCANDUMP", "bloom", 0)[1],
        "<cuckoo>": redis.query("CF.SCANDUMP", "cuckoo", 0)[1],
        "<peer>": b"b" * 40,
    }
