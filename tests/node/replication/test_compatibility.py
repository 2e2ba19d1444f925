"""Redis and Valkey replicas are sent nothing that they would lose. A client that records its input stands in for them."""

from typing import Any

import pytest

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol import resp
from hashslot.node.protocol.parser import RequestParser
from hashslot.node.replication import compatibility, full_sync
from hashslot.node.replication.compatibility import FeatureLevel
from hashslot.node.replication.connected_replica import ReplicaCapabilities
from tests.support.generators.legacy_probabilistic import LEGACY_PAYLOADS
from tests.support.simulated.world import World, WorldNode, follow, pair

VALKEY, REDIS_7_0 = "9.1.0", ""
FIELDS = ("FIELDS", 1, "f")


class ForeignReplica:
    """A connection that behaves like a Valkey or Redis replica. `received` holds all bytes since the last `psync`."""

    def __init__(self, primary: WorldNode, version: str, *more: str) -> None:
        self.primary = primary
        self.client = primary.node.new_client()
        self.received = b""
        self.closed = False
        self.client.send = self._receive
        self.client.close = self._close
        lines = ["REPLCONF listening-port 7009", "REPLCONF capa eof capa psync2", *more]
        for line in [*lines, f"REPLCONF version {version}"] if version else lines:
            assert primary.node.run(self.client, [arg.encode() for arg in line.split()]) == resp.OK

    def _receive(self, data: bytes) -> None:
        self.received += data

    def _close(self) -> None:
        self.closed = True
        self.primary.node.remove_client(self.client)

    def psync(self, world: World, replid: bytes = b"?", offset: int = -1) -> bytes:
        """Send PSYNC, and return the first line of the reply."""
        self.received = b""
        assert self.primary.node.run(self.client, [b"PSYNC", replid, b"%d" % offset]) is resp.NO_REPLY
        world.advance(2000)
        return self.received.lstrip(b"\n").partition(b"\r\n")[0]

    def full_sync(self, world: World) -> dict[bytes, Any]:
        """Run and acknowledge a full sync, and return the payload's keys. Later bytes are the stream."""
        assert self.psync(world).startswith(b"+FULLRESYNC ")
        payload = self.received.partition(b"$EOF:")[2]
        records = RdbReader().feed(payload[42:])
        assert self.primary.node.run(self.client, [b"REPLCONF", b"ACK", b"0"]) is resp.NO_REPLY
        world.advance(10)
        self.received = b""
        return {record.key: record.value for record in records if isinstance(record, KeyRecord)}

    def stream(self) -> list[list[bytes]]:
        """Return the commands received since the sync, except PING and SELECT."""
        requests = RequestParser().feed(self.received) if self.received else []
        return [args for args in requests if args[0] not in (b"PING", b"SELECT")]


@pytest.fixture
def world() -> World:
    return World()


def synced_pair(world: World) -> tuple[WorldNode, WorldNode]:
    """Return a primary and a hashslot replica that is in sync with it."""
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    return primary, replica


def psync_position(primary: WorldNode) -> tuple[bytes, int]:
    """Return the PSYNC arguments of a replica that is fully caught up."""
    replication = primary.node.replication
    replication.flush()
    return replication.id.encode(), replication.offset + 1


# Module values --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", [VALKEY, REDIS_7_0])
@pytest.mark.parametrize("make", ["JSON.SET m $ {}", "BF.ADD m x", "CF.ADD m x", "CMS.INITBYDIM m 10 2", "TOPK.RESERVE m 3",
                                  "TDIGEST.CREATE m", "ARSET m 0 x"])  # fmt: skip
def test_full_sync_is_refused_while_an_unsupported_value_exists(world: World, make: str, version: str) -> None:
    primary, replica = pair(world)
    primary.run(*make.split())  # Created before there is a stream, so the key is not tracked yet.
    follow(replica, 7000)
    world.settle()
    first = ForeignReplica(primary, version)
    assert first.psync(world).startswith(b"+FULLRESYNC ") and first.closed, "the value is discovered during the snapshot"
    for _ in range(2):
        again = ForeignReplica(primary, version)
        answer = again.psync(world)
        assert answer.startswith(b"-NOMASTERLINK this replica cannot read") and b" at 'm'" in answer
        assert again.received.count(b"\r\n") == 1 and not again.closed, "the key is remembered, so no payload is sent"
        assert primary.info("connected_slaves") == 1
    assert replica.content() == primary.content()
    primary.run("DEL", "m")
    assert ForeignReplica(primary, version).full_sync(world).keys() == {key for _, key in primary.content()}


def test_replica_is_disconnected_before_an_unsupported_command(world: World) -> None:
    primary, replica = synced_pair(world)
    foreign_replica = ForeignReplica(primary, VALKEY)
    foreign_replica.full_sync(world)
    primary.run("SET", "before", 1)
    world.advance(10)
    position = psync_position(primary)
    primary.run("JSON.SET", "doc", "$", "[1]")
    primary.run("SET", "after", 1)
    world.settle()
    assert foreign_replica.closed and foreign_replica.stream() == [[b"SET", b"before", b"1"]]
    assert replica.content() == primary.content()
    late = ForeignReplica(primary, VALKEY)
    assert late.psync(world, *position).startswith(b"-NOMASTERLINK "), "no partial resync past it"
    primary.run("DEL", "doc")
    late = ForeignReplica(primary, VALKEY)
    assert late.psync(world, *position).startswith(b"+FULLRESYNC ")
    now = ForeignReplica(primary, VALKEY)
    assert now.psync(world, *psync_position(primary)).startswith(b"+CONTINUE"), (
        "after that command, any replica can continue"
    )


def test_restore_of_a_module_value_disconnects_the_replica(world: World) -> None:
    primary, replica = synced_pair(world)
    primary.run("JSON.SET", "doc", "$", "[1]")
    payload = primary.run("DUMP", "doc")
    primary.run("DEL", "doc")
    foreign_replica = ForeignReplica(primary, VALKEY)
    foreign_replica.full_sync(world)
    primary.run("restore", "again", 0, payload)
    world.settle()
    assert foreign_replica.closed and foreign_replica.stream() == [] and replica.content() == primary.content()


@pytest.mark.parametrize("write", ["JSON.NUMINCRBY doc:99 $ 1", "DEL doc:99", "FLUSHALL"])
def test_unsupported_value_can_be_changed_during_a_full_sync(
    world: World, monkeypatch: pytest.MonkeyPatch, write: str
) -> None:
    """The writing client gets its reply, and the replica gets no partial value."""
    monkeypatch.setattr(full_sync, "KEYS_PER_SLICE", 1)
    primary = world.node(7000)
    for number in range(100):
        primary.run("SET", f"plain:{number}", number)
    primary.run("JSON.SET", "doc:99", "$", "1")
    foreign_replica = ForeignReplica(primary, VALKEY)
    assert primary.node.run(foreign_replica.client, [b"PSYNC", b"?", b"-1"]) is resp.NO_REPLY
    world.advance(3)
    primary.run(*write.split())
    world.advance(3000)
    assert foreign_replica.closed and primary.info("connected_slaves") == 0
    primary.run("FLUSHALL")
    ForeignReplica(primary, VALKEY).full_sync(world)


def test_replicas_that_support_module_values_receive_them(world: World) -> None:
    primary, _ = synced_pair(world)
    primary.run("JSON.SET", "doc", "$", "{}")
    own = ForeignReplica(primary, VALKEY, "REPLCONF capa hashslot")
    assert b"doc" in own.full_sync(world)
    tool = ForeignReplica(primary, REDIS_7_0, "REPLCONF rdb-only 1")
    assert tool.psync(world).startswith(b"+FULLRESYNC ") and b"ReJSON" not in tool.received and b"doc" in tool.received
    primary.node.config.set_many({"foreign-replicas-have-modules": "yes"})
    foreign_replica = ForeignReplica(primary, VALKEY)
    assert b"doc" in foreign_replica.full_sync(world)
    primary.run("JSON.SET", "doc", "$", "[]")
    world.advance(10)
    assert foreign_replica.stream() == [[b"JSON.SET", b"doc", b"$", b"[]"]] and not foreign_replica.closed


def test_legacy_values_are_sent_only_to_hashslot_replicas(world: World) -> None:
    primary, _ = synced_pair(world)
    primary.node.config.set_many({"foreign-replicas-have-modules": "yes"})
    primary.run("BF.ADD", "new", 1)
    primary.run("RESTORE", "old", 0, LEGACY_PAYLOADS["MBbloom--"][0])
    assert b"old" in ForeignReplica(primary, VALKEY, "REPLCONF capa hashslot").full_sync(world)
    refused = ForeignReplica(primary, VALKEY).psync(world)
    assert refused.startswith(b"-NOMASTERLINK ") and b"until it is recreated" in refused
    primary.run("DEL", "old")
    foreign_replica = ForeignReplica(primary, VALKEY)
    assert b"new" in foreign_replica.full_sync(world)
    primary.run("RESTORE", "old", 0, LEGACY_PAYLOADS["MBbloom--"][0])
    world.settle()
    assert foreign_replica.closed


def test_replica_forwards_only_what_its_sub_replicas_support(world: World) -> None:
    primary, replica = synced_pair(world)
    foreign_replica = ForeignReplica(replica, VALKEY)
    foreign_replica.full_sync(world)
    primary.run("SET", "before", 1)
    primary.run("MULTI")
    primary.run("SET", "with", 1)
    primary.run("JSON.SET", "doc", "$", "1")
    primary.run("EXEC")
    world.settle()
    assert foreign_replica.closed and foreign_replica.stream() == [[b"SET", b"before", b"1"]]
    assert ForeignReplica(replica, VALKEY).psync(world).startswith(b"-NOMASTERLINK ")


# Hash field expiry ----------------------------------------------------------------------------------------------------


def transaction(primary: WorldNode) -> None:
    primary.run("MULTI")
    primary.run("SET", "x", 1)
    primary.run("HSETEX", "h", "PX", 10**6, "FIELDS", 1, "f", "v")
    primary.run("SET", "y", 2)
    primary.run("EXEC")


def test_field_expiry_is_sent_outside_transactions_for_old_replicas(world: World) -> None:
    primary, replica = synced_pair(world)
    old, new = ForeignReplica(primary, REDIS_7_0), ForeignReplica(primary, VALKEY)
    for one in (old, new):
        one.full_sync(world)
    transaction(primary)
    primary.run("HSETEX", "h", "PX", 10**6, "FIELDS", 1, "g", "v")
    world.settle()
    names = [args[0] for args in old.stream()]
    first, second = [b"MULTI", b"SET", b"HSET", b"EXEC", b"HPEXPIREAT", b"SET"], [b"HSET", b"HPEXPIREAT"]
    assert names == first + second and old.stream() == new.stream()
    assert not old.closed and replica.content() == primary.content()


def test_partial_resync_is_refused_over_an_unsupported_transaction(world: World) -> None:
    primary, replica = synced_pair(world)
    position = psync_position(primary)
    transaction(primary)
    world.settle()
    assert replica.content() == primary.content()
    assert ForeignReplica(primary, VALKEY).psync(world, *position).startswith(b"+CONTINUE")
    old = ForeignReplica(primary, REDIS_7_0)
    assert old.psync(world, *position).startswith(b"+FULLRESYNC ")
    assert ForeignReplica(primary, REDIS_7_0).psync(world, *psync_position(primary)).startswith(b"+CONTINUE")


def test_replica_syncing_together_with_a_tool_keeps_field_expiry(world: World) -> None:
    primary, _ = synced_pair(world)
    primary.run("HSET", "h", "f", "v")
    primary.run("HPEXPIRE", "h", 10**6, *FIELDS)
    own, tool = (
        ForeignReplica(primary, VALKEY, "REPLCONF capa hashslot"),
        ForeignReplica(primary, REDIS_7_0, "REPLCONF rdb-only 1"),
    )
    assert primary.node.run(tool.client, [b"PSYNC", b"?", b"-1"]) is resp.NO_REPLY
    assert own.full_sync(world)[b"h"].expiries is not None


def test_tool_that_wants_only_the_rdb_gets_field_expiry_and_never_counts_as_a_replica(world: World) -> None:
    primary = world.node(7000)
    primary.run("HSET", "h", "f", "v")
    primary.run("HPEXPIRE", "h", 10**6, *FIELDS)
    tool, side = ForeignReplica(primary, REDIS_7_0, "REPLCONF rdb-only 1"), primary.node.replication.primary_side
    assert primary.node.run(tool.client, [b"PSYNC", b"?", b"-1"]) is resp.NO_REPLY
    world.advance(100)
    primary.run("SET", "later", "write")
    world.advance(100)
    [record] = [each for each in RdbReader().feed(tool.received.partition(b"$EOF:")[2][42:]) if isinstance(each, KeyRecord)]
    assert record.value.expiries is not None
    assert not side.online_replicas and [each.buffered_bytes for each in side.replicas.values()] == [0]
    world.advance(2000)
    assert tool.closed and b"later" not in tool.received


def test_restore_is_propagated_in_a_format_that_every_replica_reads(world: World) -> None:
    source = World().node(7100)
    source.run("HSET", "h", "f", "v", "g", "w")
    source.run("HPEXPIRE", "h", 10**6, *FIELDS)
    source.run("SADD", "s", "a", "b")
    source.run("SET", "t", "text")
    primary, replica = synced_pair(world)
    foreign_replica = ForeignReplica(primary, REDIS_7_0)
    foreign_replica.full_sync(world)
    for key, options in (("h", []), ("s", ["REPLACE"]), ("t", ["ABSTTL"])):
        primary.run("RESTORE", key, 10**13 if options == ["ABSTTL"] else 5000, source.run("DUMP", key), *options)
    world.settle()
    assert replica.content() == primary.content()
    restores = [args for args in foreign_replica.stream() if args[0] == b"RESTORE"]
    assert [args[1] for args in restores] == [b"h", b"s", b"t"] and all(args[-1] == b"ABSTTL" for args in restores)
    assert all(int.from_bytes(args[3][-10:-8], "little") <= 10 for args in restores)
    assert [args[0] for args in foreign_replica.stream()] == [b"RESTORE", b"HPEXPIREAT", b"RESTORE", b"RESTORE"]


# Feature levels -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "need"),
    [
        ("SET k v", FeatureLevel.BASIC),
        ("json.set k $ 1", FeatureLevel.MODULES),
        ("HPEXPIREAT k 1 FIELDS 1 f", FeatureLevel.FIELD_EXPIRY),
        ("hsetex k FIELDS 1 f v", FeatureLevel.NEWER_COMMANDS),
        ("Restore-Asking k 0 \7x", FeatureLevel.MODULES),
        ("RESTORE k 0 x", FeatureLevel.BASIC),
        ("RESTORE k", FeatureLevel.BASIC),
        ("ARSET k 0 x", FeatureLevel.MODULES),
        ("xidmprecord s p i 1-1", FeatureLevel.PRODUCERS),
    ],
)
def test_required_level_of_commands(line: str, need: FeatureLevel) -> None:
    args = [arg.encode() for arg in line.split(" ")]
    assert compatibility.required_level(args) is need
    both = {FeatureLevel.FIELD_EXPIRY: FeatureLevel.NEWER_COMMANDS, FeatureLevel.PRODUCERS: FeatureLevel.MODULES}.get(
        need, need
    )
    assert compatibility.highest_required_level([[b"SET", b"a", b"b"], args]) == (
        both,
        args if need else [b"SET", b"a", b"b"],
    )


def test_dotted_command_names_all_belong_to_modules() -> None:
    dotted = {command.name for command in COMMANDS if "." in command.name}
    assert {name.partition(".")[0] for name in dotted} == {
        "json",
        "bf",
        "cf",
        "cms",
        "ft",
        "topk",
        "tdigest",
        "timeseries",
        "ts",
    }


@pytest.mark.parametrize(
    ("announced", "known"),
    [
        (ReplicaCapabilities(port=1), FeatureLevel.BASIC),
        (ReplicaCapabilities(port=1, version="8.1.0"), FeatureLevel.BASIC),
        (ReplicaCapabilities(port=1, version="9.1.0"), FeatureLevel.NEWER_COMMANDS),
        (ReplicaCapabilities(port=1, is_hashslot=True), FeatureLevel.HASHSLOT_ONLY),
        (ReplicaCapabilities(), FeatureLevel.HASHSLOT_ONLY),
        (ReplicaCapabilities(port=1, rdb_only=True), FeatureLevel.HASHSLOT_ONLY),
    ],
)
def test_supported_level_follows_announced_capabilities(announced: ReplicaCapabilities, known: FeatureLevel) -> None:
    assert compatibility.supported_level(announced, False) is known
    assert compatibility.supported_level(announced, True) is max(known, FeatureLevel.MODULES)
