"""Compare sets with the real servers: generated sequences, propagation, memory usage and command metadata."""

import random

import pytest

from hashslot.node.commands.sets import commands as sets
from hashslot.node.commands.sets import operations
from hashslot.node.protocol.registry import Command
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import (
    fetch_arguments,
    fetch_metadata,
    get_declared_arguments,
    get_declared_metadata,
)
from tests.support.oracle.oracle import EXAMPLES, SEED, Oracle, PropagationRecorder, ReplicationStreamReader
from tests.system.oracle.propagation import check_propagation
from tests.system.oracle.reference_servers import ReferenceServers
from tests.system.oracle.set_orders import ORDERS


def _generate_request(rng: random.Random) -> list[object]:
    def member() -> object:
        number = rng.choice((rng.randrange(30), rng.randrange(30), rng.randrange(-(1 << 40), 1 << 40)))
        return rng.choice((number, number, rng.choice("abcdefgh"), "z\0", "long" * rng.randrange(3, 20)))

    keys = rng.sample("abcd", 3)
    members = [member() for _ in range(rng.choice((1, 1, 2, 8)))]
    if rng.random() < 0.6:
        members = [value for value in members if isinstance(value, int)] or [rng.randrange(40)]
    some = keys[: rng.randrange(1, 4)]
    choices: list[list[object]] = [
        ["SADD", keys[0], *members],
        ["SADD", keys[1], *members],
        ["SREM", keys[0], *members],
        ["SMOVE", keys[0], keys[1], members[0]],
        ["SISMEMBER", keys[0], members[0]],
        ["SMISMEMBER", keys[0], *members],
        ["SMEMBERS", keys[0]],
        ["SCARD", keys[0]],
        [rng.choice(("SINTER", "SUNION", "SDIFF")), *some],
        [rng.choice(("SINTERSTORE", "SUNIONSTORE", "SDIFFSTORE")), rng.choice("abcd"), *some],
        ["SINTERCARD", len(some), *some, "LIMIT", rng.randrange(4)],
        ["SPOP", keys[0], rng.choice((0, 1000, -1))],
        ["SRANDMEMBER", keys[0], rng.choice((0, 1000, "x"))],
        ["SSCAN", keys[0], 0, "COUNT", 1000],
        ["COPY", keys[0], keys[1], "REPLACE"],
    ]
    return rng.choice(choices[: -5 if rng.random() < 0.8 else None])


@pytest.mark.parametrize("limits", [(512, 128, 64), (10, 6, 12), (20, 20, 64), (20, 0, 64), (0, 8, 8)])
def test_generated_sequences_match(oracle: Oracle, limits: tuple[int, int, int]) -> None:
    """Runs hundreds of requests on the same four sets, comparing the state repeatedly.

    The limits are chosen so that the order in which a union is built, which differs between servers, does not affect
    the encoding.
    """
    names = ("set_max_intset_entries", "set_max_listpack_entries", "set_max_listpack_value")
    for example in range(max(1, EXAMPLES // 20)):
        known = names if oracle.kind == "valkey" else names[:1]
        oracle.reset(**{name: str(limit) for name, limit in zip(known, limits, strict=False)})
        rng = random.Random(f"{SEED} {limits} {example}")
        for step in range(250):
            request = _generate_request(rng)
            oracle.check(*request, normalize=ORDERS.get(str(request[0])))
            if step % 10 == 9 and oracle.kind == "valkey":
                oracle.check_same_state()


PROPAGATED = """
    SADD s a b c
    SADD s a
    SADD s a d
    SREM s x
    SREM s a x
    SMOVE s t b
    SMOVE s t nothing
    SMOVE s s c
    SINTERSTORE i s nothing
    SINTERSTORE i s s
    SINTERSTORE i nothing
    SINTERSTORE i nothing
    SUNIONSTORE u s t
    SDIFFSTORE v s t
    SDIFFSTORE v s s
    SPOP nothing
    SPOP nothing 3
    SPOP s 0
    DEL s
    SADD s one
    SPOP s
    SADD s one two
    SPOP s 2
    SADD s one two
    SPOP s 5
"""


def test_propagation_matches(servers: ReferenceServers) -> None:
    check_propagation(servers, PROPAGATED)


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("count", [1, 4, 7, 1030, 2900])
def test_spop_is_propagated_as_srem(servers: ReferenceServers, kind: str, count: int) -> None:
    """Redis 7.0 propagates one SREM per member; later versions one for up to 1024 members."""
    stream = ReplicationStreamReader(servers.get_server(kind))
    ours = PropagationRecorder(Harness())
    members = [b"m%d" % i for i in range(3000 if count > 10 else 8)]
    try:
        for side in (stream, ours):
            side.capture(b"FLUSHALL")
            side.capture(b"SADD", b"s", *members)
            propagated = side.capture(b"SPOP", b"s", b"%d" % count)
            if side is ours and len(propagated) > 1:
                assert [propagated.pop(0), propagated.pop()] == [[b"MULTI"], [b"EXEC"]]
            assert {tuple(command[:2]) for command in propagated} == {(b"SREM", b"s")}
            popped = [member for command in propagated for member in command[2:]]
            assert len(popped) == len(set(popped)) == count
            if side is ours or kind == "valkey":
                assert [len(command) - 2 for command in propagated] == [min(1024, count - i) for i in range(0, count, 1024)]
    finally:
        stream.close()


@pytest.mark.parametrize(("prefix", "size"), [("", 500), ("member-", 100)])
def test_small_set_uses_less_than_twice_the_memory(oracle: Oracle, prefix: str, size: int) -> None:
    oracle.check("SADD", "s", *[f"{prefix}{i}" for i in range(size)])
    theirs, ours = oracle.send_to_both("MEMORY", "USAGE", "s", "SAMPLES", 0)
    assert int(ours.value) < 2.0 * int(theirs.value)


@pytest.mark.parametrize("kind", ["redis", "valkey"])
@pytest.mark.parametrize("command", [*sets.group.commands, *operations.group.commands], ids=lambda command: command.name)
def test_metadata_matches(servers: ReferenceServers, kind: str, command: Command) -> None:
    theirs = fetch_metadata(servers.get_connection(kind, 3), command.name)
    ours = get_declared_metadata(command)
    assert (theirs is None) == (command.name in ("sunioncard", "sdiffcard"))  # These are new in Redis 8.10.
    if theirs is None:
        return
    if kind == "valkey":  # 7.0 names some arguments differently
        assert get_declared_arguments(command.name) == fetch_arguments(servers.get_connection(kind, 3), command.name)
    for field in theirs:
        if (kind, command.name, field) == ("redis", "sinterstore", "keys"):  # RW by mistake, OW since 7.2
            continue
        assert ours[field] == theirs[field], field
