"""The commands and options of Redis 8.10. The replies follow its documentation, with fakeredis as a second opinion."""

from itertools import product

import fakeredis
import pytest

from hashslot.node.protocol.resp import NULL_ARRAY
from tests.support.fakes.fake_clients import BlockingClient
from tests.support.harness import Harness, record_events

ENDS = ("LEFT", "RIGHT")


@pytest.fixture
def redis() -> Harness:
    return Harness()


@pytest.fixture
def fake():
    with fakeredis.FakeRedis(version=(8, 10), protocol=2) as client:
        client.response_callbacks.clear()
        yield client


def record_effects(redis: Harness) -> list[list[bytes]]:
    """Return a list that collects the propagated commands."""
    effects: list[list[bytes]] = []
    context = redis.node.context

    def finish_write(args: list[bytes]) -> None:
        effects.extend(context.effects or [args])
        context.discard_effects()

    redis.node.executor.finish_write = finish_write
    return effects


@pytest.mark.parametrize(
    ("options", "moved", "destination"),
    [
        ("LEFT LEFT", "a", "axy"),
        ("LEFT LEFT COUNT 2 OBO", "ba", "baxy"),
        ("LEFT LEFT COUNT 2 BULK", "ab", "abxy"),
        ("LEFT RIGHT COUNT 9 OBO", "abcd", "xyabcd"),
        ("RIGHT LEFT EXACTLY 2 BULK", "cd", "cdxy"),
        ("right right exactly 2 obo", "dc", "xydc"),
    ],
)
def test_lmovem_replies_in_the_order_of_the_destination(redis: Harness, options: str, moved: str, destination: str) -> None:
    redis.run("RPUSH", "a", *"abcd")
    redis.run("RPUSH", "b", *"xy")
    events = record_events(redis)
    assert b"".join(redis.run("LMOVEM", "a", "b", *options.split())).decode() == moved
    assert b"".join(redis.query("LRANGE", "b", 0, -1)).decode() == destination
    source, target = options.lower()[0], options.lower().split()[1][0]
    assert events == [(f"{target}push", b"b"), (f"{source}pop", b"a"), *[("del", b"a")] * (moved == "abcd")]


@pytest.mark.parametrize("destination", ["a", "b"])
def test_lmovem_matches_fakeredis_and_is_propagated_as_a_pop_and_a_push(fake, destination: str) -> None:
    redis, replica = Harness(), Harness(settings={"redis-version": "6.2"})
    effects = record_effects(redis)
    for options in product(ENDS, ENDS, ("COUNT", "EXACTLY"), (1, 3, 4, 5), ("OBO", "BULK")):
        for run in (redis.run, replica.run, fake.execute_command):
            run("DEL", "a", "b"), run("RPUSH", "a", *"1234"), run("EXPIRE", "a", 100)
        effects.clear()
        assert redis.query("LMOVEM", "a", destination, *options) == fake.execute_command(
            "LMOVEM", "a", destination, *options
        )
        for effect in effects:
            replica.run(*effect)
        for key in "ab":
            assert redis.query("LRANGE", key, 0, -1) == replica.query("LRANGE", key, 0, -1) == fake.lrange(key, 0, -1), (
                options
            )
            assert redis.run("TTL", key) == replica.run("TTL", key), options


def test_long_move_is_propagated_in_several_pushes(redis: Harness) -> None:
    redis.run("RPUSH", "a", *range(2500))
    effects = record_effects(redis)
    redis.run("LMOVEM", "a", "b", "LEFT", "RIGHT", "COUNT", 9999, "BULK")
    assert [len(effect) - 2 for effect in effects] == [1, 1024, 1024, 452]


def test_lmovem_changes_nothing_if_it_is_refused(redis: Harness) -> None:
    redis.run("RPUSH", "a", 1, 2), redis.run("SET", "text", 1)
    assert redis.run("LMOVEM", "none", "text", "LEFT", "LEFT") is NULL_ARRAY
    assert redis.run("LMOVEM", "a", "text", "LEFT", "LEFT", "EXACTLY", 3, "OBO") is NULL_ARRAY
    assert redis.error("LMOVEM", "a", "text", "LEFT", "LEFT").startswith("WRONGTYPE")
    assert redis.error("LMOVEM", "a", "b", "LEFT", "LEFT", "COUNT", 0, "OBO") == "ERR count should be greater than 0"
    for options in ("COUNT 1", "OBO", "COUNT 1 X", "X 1 OBO", "COUNT 1 OBO BULK"):
        assert redis.error("LMOVEM", "a", "b", "LEFT", "LEFT", *options.split()) == "ERR syntax error"
    assert redis.run("LLEN", "a") == 2


def test_blmovem_exactly_waits_for_enough_elements_and_lets_later_clients_pass(redis: Harness) -> None:
    batch = BlockingClient(redis).wait("BLMOVEM", "a", "b", "LEFT", "RIGHT", 0, "EXACTLY", 2, "BULK")
    single = BlockingClient(redis).wait("BLMOVEM", "a", "c", "LEFT", "RIGHT", 0, "COUNT", 5, "BULK")
    late = BlockingClient(redis).wait("BLMOVEM", "a", "c", "LEFT", "RIGHT", 0.5, "EXACTLY", 9, "OBO")
    redis.run("RPUSH", "a", 1)
    assert single.value == [b"1"] and not batch.ready
    redis.run("RPUSH", "a", 2)
    redis.run("LINSERT", "a", "AFTER", 2, 3)
    redis.advance(500)
    assert batch.value == [b"2", b"3"] and late.value is NULL_ARRAY


def test_set_cardinalities_match_fakeredis(redis: Harness, fake) -> None:
    for key, members in {"a": "12345", "b": "45x", "c": "x9"}.items():
        redis.run("SADD", key, *members), fake.sadd(key, *members)
    for name, keys, limit in product(("SUNIONCARD", "SDIFFCARD"), product("abcd", repeat=3), (0, 2, 6)):
        request = name, 3, *keys, "LIMIT", limit
        assert redis.run(*request) == fake.execute_command(*request), request
    assert redis.run("SUNIONCARD", 2, "a", "b", "APPROX") == 6
    assert redis.error("SDIFFCARD", 2, "a", "b", "APPROX") == "ERR syntax error"
    assert redis.error("SUNIONCARD", 1, "a", "LIMIT", -1) == "ERR LIMIT can't be negative"


def count_entries(redis: Harness, request: str) -> list[int]:
    """Return the number of entries of each stream in the reply to `request`."""
    return [len(entries) for _, entries in redis.query(*request.split())]


@pytest.fixture
def streams(redis: Harness) -> Harness:
    for key in "ab":
        for number in range(1, 101):
            redis.run("XADD", key, number, "f", "v" * 1000)
        redis.run("XGROUP", "CREATE", key, "g", 0)
    return redis


@pytest.mark.parametrize("command", ["XREAD {} STREAMS a b 0 0", "XREADGROUP GROUP g c {} STREAMS a b > >"])
@pytest.mark.parametrize(
    ("options", "counts"),
    [
        ("MAXCOUNT 170", [100, 70]),
        ("COUNT 2 MAXCOUNT 3", [2, 1]),
        ("COUNT 2 MAXCOUNT 2", [2]),
        ("MAXSIZE 1", [1]),
        ("COUNT 2 MAXSIZE 2500 MAXCOUNT 9", [2, 1]),
    ],
)
def test_stream_read_is_limited_over_all_streams(streams: Harness, command: str, options: str, counts: list[int]) -> None:
    assert count_entries(streams, command.format(options)) == counts
    if "GROUP" in command:
        assert [streams.query("XPENDING", key, "g")[0] for key in "ab"] == [*counts, 0][:2]


def test_limits_apply_to_the_history_and_to_claims(streams: Harness) -> None:
    streams.run("XREADGROUP", "GROUP", "g", "c", "COUNT", "2", "STREAMS", "a", "b", ">", ">")
    assert count_entries(streams, "XREADGROUP GROUP g c MAXCOUNT 3 STREAMS a b 0 0") == [2, 1]
    assert count_entries(streams, "XREADGROUP GROUP g d MAXSIZE 1 CLAIM 0 STREAMS a b > >") == [1]
    assert count_entries(streams, "XREADGROUP GROUP g d MAXCOUNT 3 CLAIM 0 STREAMS a b > >") == [3]
    assert streams.query("XPENDING", "a", "g")[3] == [[b"d", b"3"]]


def test_limits_must_be_positive_and_not_below_count(redis: Harness) -> None:
    assert redis.error("XREAD", "MAXSIZE", "0", "STREAMS", "a", "0") == "ERR MAXSIZE must be a positive integer"
    assert "greater than or equal to COUNT" in redis.error("XREAD", "MAXCOUNT", "1", "COUNT", "2", "STREAMS", "a", "0")


def test_redis_8_8_lacks_them() -> None:
    redis = Harness(settings={"redis-version": "8.8"})
    for request in ("LMOVEM a b LEFT LEFT", "BLMOVEM a b LEFT LEFT 1", "SUNIONCARD 1 a", "SDIFFCARD 1 a"):
        assert redis.error(*request.split()).startswith("ERR unknown command")
    for request in ("XREAD MAXCOUNT 1 STREAMS a 0", "XREADGROUP GROUP g c MAXSIZE 1 STREAMS a >"):
        assert redis.error(*request.split()) == "ERR syntax error"


def test_keys_and_categories(redis: Harness) -> None:
    assert redis.query("COMMAND", "GETKEYS", "BLMOVEM", "a", "b", "LEFT", "LEFT", "0", "COUNT", "1", "OBO") == [b"a", b"b"]
    assert redis.query("COMMAND", "GETKEYS", "SUNIONCARD", "2", "a", "b", "LIMIT", "1") == [b"a", b"b"]
    categories = [set(entry[6]) for entry in redis.query("COMMAND", "INFO", "blmovem", "sdiffcard")]
    assert categories == [{b"@write", b"@list", b"@slow", b"@blocking"}, {b"@read", b"@set", b"@slow"}]
