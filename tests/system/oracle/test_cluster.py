"""CLUSTER compared with real servers: replies of a fresh node, redirects, and COMMAND INFO metadata."""

import random
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import hiredis
import pytest
from redis._parsers.base import BaseParser
from redis.connection import Connection

from hashslot.cluster.events import Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slots import ranges_to_bitmap
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.startup.saved_state import SavedNode, SavedState
from hashslot.gossip.ids import Address, NodeId, ShardId
from hashslot.gossip.messages import NodeFlag
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol import resp
from tests.support.harness import START_MS, Harness
from tests.support.processes.ports import free_port
from tests.support.processes.servers import ServerProcess, start

NOBODY = "0" * 40

REQUESTS = """
ADDSLOTS 16384 | ADDSLOTS a | ADDSLOTS -1 | ADDSLOTS 1 1 | DELSLOTS 1 | ADDSLOTSRANGE 1 2 3 | ADDSLOTSRANGE 3 1
ADDSLOTSRANGE 1 3 3 4 | ADDSLOTSRANGE 1 | DELSLOTSRANGE 1 2 | BUMPEPOCH | BUMPEPOCH
COUNT-FAILURE-REPORTS x | COUNT-FAILURE-REPORTS ME | COUNTKEYSINSLOT a | COUNTKEYSINSLOT -1 | COUNTKEYSINSLOT 16384
COUNTKEYSINSLOT 01 | COUNTKEYSINSLOT 5 | GETKEYSINSLOT 1 -1 | GETKEYSINSLOT 1 x | GETKEYSINSLOT 16384 1
GETKEYSINSLOT -1 1 | GETKEYSINSLOT 99999999999999999999 1 | GETKEYSINSLOT 1 1 | GETKEYSINSLOT 1
FORGET ME | FORGET NOBODY | FORGET x | FLUSHSLOTS x | FLUSHSLOTS
MEET a b | MEET a 1 | MEET 127.0.0.1 1 x | MEET 127.0.0.1 0 | MEET 127.0.0.1 60000 | MEET 127.0.0.1 70000
MEET 127.0.0.1 6000 70000 | MEET 127.0.0.1 6000 70000 1 | MEET localhost 7000 | MEET 127.0.0.1 6000 0
MEET 127.0.0.1 -6000 | MEET 127.0.0.1
REPLICAS x | REPLICAS ME | SLAVES NOBODY | REPLICATE x | REPLICATE ME | RESET foo | RESET soft x
SET-CONFIG-EPOCH x | SET-CONFIG-EPOCH -1 | SET-CONFIG-EPOCH 5
SETSLOT 1 | SETSLOT 1 foo | SETSLOT 1 stable | SETSLOT x stable | SETSLOT 1 migrating | SETSLOT 1 migrating ME
SETSLOT 1 migrating NOBODY | SETSLOT 1 importing | SETSLOT 1 importing NOBODY | SETSLOT 1 node NOBODY
SETSLOT 1 node | SETSLOT 1 foo ME | SETSLOT 16384 node ME
ADDSLOTS 1 | ADDSLOTS 2 1 | ADDSLOTSRANGE 2 3 1 1 | SETSLOT 1 migrating NOBODY | SETSLOT 1 migrating x
SETSLOT 1 importing ME | SETSLOT 1 node ME | SETSLOT 1 node ME | SET-CONFIG-EPOCH 9
SLOTS | NODES | DELSLOTSRANGE 1 1 1 1 | DELSLOTS 1 1 | DELSLOTS 1 | SETSLOT 7 node ME | NODES | INFO | FLUSHSLOTS
SAVECONFIG | SAVECONFIG x | KEYSLOT a | KEYSLOT {a}b | KEYSLOT {}b | KEYSLOT | LINKS | SLOTS | foo | INFO x
RESET | RESET hard | BUMPEPOCH | SHARDS
"""
"""CLUSTER subcommands, run in this order."""

VALKEY_DIFFERS = {
    "MEET a b",
    "MEET 127.0.0.1 1 x",
    "MEET 127.0.0.1 0",
    "MEET 127.0.0.1 60000",
    "MEET 127.0.0.1 70000",
    "MEET 127.0.0.1 6000 70000",
    "MEET 127.0.0.1 6000 0",
    "MEET 127.0.0.1 -6000",
    "INFO",
    "SHARDS",
}
"""Valkey words its port errors differently, and has more fields in INFO and SHARDS."""


@pytest.fixture(scope="module", params=["redis", "valkey"])
def real(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    kind: str = request.param
    with start(kind, tmp_path_factory.mktemp(kind), "--cluster-enabled", "yes") as server:
        yield server


def split_requests(text: str) -> list[str]:
    """Split `text` into requests, which are separated by newlines or bars."""
    return [item.strip() for line in text.strip().splitlines() for item in line.split("|")]


class ReferenceConnection:
    """A connection to a real server that returns replies as plain values."""

    def __init__(self, server: ServerProcess, protocol: int) -> None:
        connection: Any = Connection
        self._connection = connection(port=server.port, protocol=protocol, socket_timeout=10)

    def execute(self, *args: str) -> Any:
        self._connection.send_command(*args)
        try:
            return self._connection.read_response(disable_decoding=True)
        except Exception as error:  # redis-py has one class per error code, and strips the code.
            return type(error).__name__, str(error)


def execute_in_process(redis: Harness, protocol: int, *args: str) -> Any:
    """Run a command in process, and decode its reply with redis-py's error parsing like `ReferenceConnection`."""
    reader = hiredis.Reader(replyError=lambda text: _parse_error(text))
    reader.feed(redis.wire(*args, protocol=protocol))
    return reader.gets()


def _parse_error(text: str) -> Any:
    parser: Any = BaseParser
    error = parser.parse_error(text)
    return _ErrorPair((type(error).__name__, str(error)))


class _ErrorPair(Exception):
    """Wraps an (error class, message) pair, because hiredis requires an exception."""

    def __init__(self, pair: tuple[str, str]) -> None:
        super().__init__(*pair)
        self.pair = pair


_BUS_BYTES = re.compile(r"cluster_stats_(?:[a-z]+_)?bytes_[a-z]+:[0-9]+\r\n")


def normalize_reply(value: Any, me: str) -> Any:
    """Return a reply without node-specific values and without the bus byte counters, which Redis lacks."""
    if isinstance(value, _ErrorPair):
        return normalize_reply(value.pair, me)
    if isinstance(value, (list, tuple)):
        return [normalize_reply(item, me) for item in value]
    if isinstance(value, dict):
        return {normalize_reply(key, me): normalize_reply(item, me) for key, item in value.items()}
    if isinstance(value, bytes):
        return normalize_reply(value.decode(), me)
    return _BUS_BYTES.sub("", value.replace(me, "ME")) if isinstance(value, str) else value


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_of_a_fresh_node_match_real_servers(real: ServerProcess, protocol: int, tmp_path: Path) -> None:
    theirs = ReferenceConnection(real, protocol)
    theirs.execute("CLUSTER", "RESET", "HARD")
    settings = MachineSettings(port=real.port, bus_port=real.port + 10000)
    redis = Harness(cluster=ClusterMachine(settings, random.Random(protocol), now_ms=START_MS))
    for request in split_requests(REQUESTS):
        their_id = theirs.execute("CLUSTER", "MYID").decode()
        our_id = redis.run("CLUSTER", "MYID").decode()
        args = ["CLUSTER", *request.split()]
        expected = theirs.execute(*[{"ME": their_id, "NOBODY": NOBODY}.get(word, word) for word in args])
        got = execute_in_process(redis, protocol, *[{"ME": our_id, "NOBODY": NOBODY}.get(word, word) for word in args])
        if real.kind == "valkey" and request in VALKEY_DIFFERS:
            continue
        if (real.kind, request) == ("redis", "SHARDS"):  # Only Valkey has the shard's ID.
            got = [shard[:4] if protocol == 2 else {key: shard[key] for key in list(shard)[:2]} for shard in got]
        if (real.kind, request) == ("redis", "INFO"):  # Only Valkey counts failed nodes.
            got = re.sub(r"cluster_(voting_)?nodes_p?fail:0\r\n", "", normalize_reply(got, our_id))
        if request in ("RESET", "RESET hard"):
            assert resp.OK.encode() in (expected, got) and expected == got
            continue
        assert normalize_reply(got, our_id) == normalize_reply(expected, their_id), request


ME, OTHER = "a" * 40, "b" * 40
"""OTHER never answers, so its state stays as written in nodes.conf."""

ROUTED = """
SET foo{2} v | GET foo{2} | GET bar{1} | SET bar{1} v | MGET foo{2} bar{1} | MSET a{2} 1 b{2} 2 | DEL c{2} a{2} | PING
CLUSTER SETSLOT 5649 MIGRATING OTHER | GET foo{2} | SET foo{2} w | GET a{2} | MGET foo{2} b{2} | MGET foo{2} a{2}
MGET a{2} c{2} | MGET a{2} a{2} | SET a{2} 1 | DEL foo{2} a{2} | ASKING | SET a{2} 1 | READONLY | GET a{2} | READWRITE
EXISTS foo{2} foo{2} | DBSIZE | CLUSTER SETSLOT 5649 NODE OTHER | CLUSTER COUNTKEYSINSLOT 5649
CLUSTER SETSLOT 5649 STABLE | SET a{2} 1 | GET a{2}
SET bar{1} v | CLUSTER SETSLOT 9842 IMPORTING OTHER | GET bar{1} | ASKING | SET bar{1} v | GET bar{1} | ASKING
GET bar{1} | ASKING | MGET bar{1} x{1} | ASKING | MSET x{1} 1 y{1} 2 | ASKING | MGET bar{1} bar{1} | ASKING | GET z{1}
READONLY | GET bar{1} | READWRITE | ASKING | PING | GET bar{1} | ASKING | MGET bar{1} foo{2} | GET bar{1}
CLUSTER GETKEYSINSLOT 9842 5 | CLUSTER SETSLOT 9842 NODE ME | GET bar{1} | CLUSTER SETSLOT 9842 NODE OTHER
CLUSTER DELSLOTS 9842 | GET bar{1} | SET bar{1} 1
"""
"""Requests to a node that owns the slots below 8192. The tag "2" hashes to 5649, and "1" to 9842."""


def make_two_node_state() -> SavedState:
    def item(node: str, port: int, flags: NodeFlag, first: int, last: int, epoch: int) -> SavedNode:
        address = Address("127.0.0.1", port, port + 10000)
        slots = ranges_to_bitmap([(first, last)])
        return SavedNode(NodeId(node), address, flags, config_epoch=epoch, shard_id=ShardId(node[::-1]), slots=slots)

    return SavedState(
        (item(ME, 1, NodeFlag.MYSELF | NodeFlag.PRIMARY, 0, 8191, 1), item(OTHER, 2, NodeFlag.PRIMARY, 8192, 16383, 2)),
        current_epoch=2,
    )


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_redirects_match_real_servers(kind: str, tmp_path: Path) -> None:
    port = free_port()
    directory = tmp_path / f"{kind}-{port}"
    directory.mkdir()
    (directory / "nodes.conf").write_bytes(format_nodes_conf(make_two_node_state()))
    settings = MachineSettings(port=port, bus_port=port + 10000, node_timeout_ms=60_000)
    cluster = ClusterMachine.from_saved(make_two_node_state(), settings, random.Random(1), now_ms=START_MS - 8000)
    cluster.members[OTHER].lacks_numbers = True  # Otherwise SETSLOT NODE would wait for its handover.
    for at in (START_MS - 7000, START_MS):
        cluster.step(Tick(), at)
    redis = Harness(cluster=cluster)
    options = ("--cluster-enabled", "yes", "--cluster-node-timeout", "60000")
    with start(kind, tmp_path, *options, port=port) as server:
        theirs = ReferenceConnection(server, 2)
        server.until(lambda: b"cluster_state:ok" in theirs.execute("CLUSTER", "INFO"), "a usable cluster")
        for number, request in enumerate(split_requests(ROUTED)):
            args = [{"ME": ME, "OTHER": OTHER}.get(word, word) for word in request.split()]
            assert normalize_reply(execute_in_process(redis, 2, *args), ME) == normalize_reply(theirs.execute(*args), ME), (
                number,
                request,
            )


LATER_FLAGS = {"info", "myid", "nodes", "shards", "slots"}
"""Served while loading since Redis 7.2.2 and in Valkey."""


NEWER = {
    b"myshardid",
    b"slot-stats",
    b"flushslot",
    b"migrateslots",
    b"getslotmigrations",
    b"cancelslotmigrations",
    b"syncslots",
}
"""Added in Redis 7.2, Valkey 8 and Valkey 9. redis-server 7.0 has none of them."""
UNREFERENCED = {b"migration", b"handovers"}
"""Added in Redis 8.4, and by hashslot. Neither reference server has them."""


def test_subcommand_metadata_matches_real_servers(real: ServerProcess) -> None:
    theirs = ReferenceConnection(real, 2)
    (container,) = theirs.execute("COMMAND", "INFO", "cluster")
    reported = {item[0].decode().partition("|")[2]: item for item in container[9]}
    declared = COMMANDS.by_name[b"cluster"]
    for name, command in declared.subcommands.items():
        metadata = reported.get(name.decode())
        if metadata is None:
            assert name in UNREFERENCED or (real.kind == "redis" and name in NEWER), name
            continue
        flags = {item.name.lower() for item in command.flags}  # type: ignore[union-attr]
        if real.kind == "redis" and name.decode() in LATER_FLAGS:
            flags.discard("loading")
        if name != b"reset":  # A script may not change the cluster, as in later releases.
            flags.discard("noscript")
        if (real.kind, name) != ("redis", b"replicate"):  # It lacks REPLICATE NO ONE.
            assert command.arity == metadata[1], name
        assert flags == {item.decode() for item in metadata[2]}, name
        assert list(metadata[3:6]) == [0, 0, 0] and not command.keys, name
        assert set(command.get_categories()) == {item.decode() for item in metadata[6]}, name
        assert list(command.hints) == [item.decode() for item in metadata[7]], name
    left_out = set(reported) - {name.decode() for name in declared.subcommands}
    assert (
        left_out - {"failover", "slot-stats", "migrateslots", "cancelslotmigrations", "getslotmigrations", "syncslots"}
        == set()
    )
    assert (container[1], container[6]) == (declared.arity, [b"@slow"])


def test_asking_readonly_and_readwrite_metadata_matches_real_servers(real: ServerProcess) -> None:
    theirs = ReferenceConnection(real, 2)
    for name in ("asking", "readonly", "readwrite"):
        (metadata,) = theirs.execute("COMMAND", "INFO", name)
        command = COMMANDS.by_name[name.encode()]
        flags = {item.name.lower() for item in command.flags}  # type: ignore[union-attr]
        assert (command.arity, flags) == (metadata[1], {item.decode() for item in metadata[2]})
        assert set(command.get_categories()) == {item.decode() for item in metadata[6]}
        assert theirs.execute(name) == b"OK"
