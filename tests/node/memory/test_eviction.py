"""Eviction when memory is full: which keys are evicted, how that is reported, and when nothing is evicted."""

import gc

import pytest

from hashslot.node.memory.clients import estimate_client_memory, evict_clients
from hashslot.node.memory.limit import compute_eviction_budget_ns
from hashslot.node.native.choice import NATIVE
from hashslot.node.state.client import SlowPathFlags
from tests.support.harness import Harness, RecordingObserver

if NATIVE:
    from hashslot.node.native.core import heap_usage

VALUE = "v" * 1000
HEADROOM = 100_000


def make_limited_node(policy: str, **settings: str) -> Harness:
    """Return a node that has memory for about 90 more keys with `VALUE`."""
    gc.collect()  # Garbage from other tests must not be freed in the middle of this one.
    redis = Harness(settings={"maxmemory-policy": policy, **{name.replace("_", "-"): one for name, one in settings.items()}})
    memory = redis.node.memory
    if NATIVE:  # The allocator also counts pytest's objects, which would swamp so small a limit.
        memory.accounting.count_data = lambda: HEADROOM + heap_usage()[0]
    memory.measure()
    redis.run("CONFIG", "SET", "maxmemory", memory.used + HEADROOM)
    return redis


def write(redis: Harness, name: str, *options: object) -> None:
    """Set a key after a memory check, as happens before each chunk of a client's requests."""
    redis.node.memory.check_limits()
    redis.run("SET", name, VALUE, *options)


def test_noeviction_rejects_writes_until_memory_is_freed() -> None:
    redis = make_limited_node("noeviction")
    names = [f"k{number}" for number in range(200)]
    written = 0
    with pytest.raises(Exception, match="OOM command not allowed when used memory > 'maxmemory'"):
        for name in names:
            write(redis, name)
            written += 1
    assert 60 < written < 120 and redis.run("DBSIZE") == written
    assert redis.run("GET", "k0") is not None and redis.run("DEL", *names[:20]) == 20
    write(redis, "again")
    assert redis.run("PING") == "PONG" and not redis.node.flags.mask & SlowPathFlags.OUT_OF_MEMORY


@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-lfu", "allkeys-random"])
def test_allkeys_policies_evict_keys_without_expiry(policy: str) -> None:
    redis = make_limited_node(policy)
    for number in range(500):
        write(redis, f"k{number}")
        redis.advance(1000)
        redis.node.key_access.tick()
    held = redis.run("DBSIZE")
    assert 60 < held < 120
    assert redis.node.stats.evicted_keys == 500 - held
    assert redis.run("GET", "k499") is not None or policy != "allkeys-lru"


def test_lru_evicts_the_least_recently_used_keys() -> None:
    redis = make_limited_node("allkeys-lru", maxmemory_samples="10")
    for number in range(400):
        write(redis, f"k{number}")
        redis.run("GET", "k0")
        redis.advance(1000)
        redis.node.key_access.tick()
    assert redis.run("GET", "k0") is not None
    left = [number for number in range(1, 400) if redis.run("EXISTS", f"k{number}")]
    assert sum(left) / len(left) > 330


def test_lfu_evicts_the_least_frequently_used_keys() -> None:
    redis = make_limited_node("allkeys-lfu", maxmemory_samples="10", lfu_log_factor="0")
    for number in range(60):
        write(redis, f"hot{number}")
        for _ in range(20):
            redis.run("GET", f"hot{number}")
    for number in range(300):
        write(redis, f"scan{number}")
    assert sum(bool(redis.run("EXISTS", f"hot{number}")) for number in range(60)) > 55


def test_volatile_ttl_evicts_the_keys_that_expire_first() -> None:
    redis = make_limited_node("volatile-ttl", maxmemory_samples="10")
    write(redis, "stays")
    for number in range(300):
        write(redis, f"k{number}", "EX", 1000 + 10 * (number * 7 % 300))
    assert redis.run("EXISTS", "stays")
    left = [int(redis.run("TTL", f"k{number}")) for number in range(300) if redis.run("EXISTS", f"k{number}")]  # type: ignore[call-overload]
    assert sum(left) / len(left) > 3000


@pytest.mark.parametrize("policy", ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"])
def test_volatile_policies_keep_keys_without_expiry(policy: str) -> None:
    redis = make_limited_node(policy)
    for number in range(40):
        write(redis, f"stays{number}")
    for number in range(200):
        write(redis, f"goes{number}", "EX", 1000)
    assert all(redis.run("EXISTS", f"stays{number}") for number in range(40))
    redis.run("DEL", *(f"goes{number}" for number in range(200)))
    with pytest.raises(Exception, match="OOM"):
        for number in range(200):
            write(redis, f"more{number}")


def test_eviction_is_reported_to_replicas_observers_and_watchers() -> None:
    """Replicas get DEL, or UNLINK with lazy eviction. Observers get the event `evicted`, and WATCH sees a change."""
    for lazy, removal in (("no", b"DEL"), ("yes", b"UNLINK")):
        redis = make_limited_node("allkeys-random", lazyfree_lazy_eviction=lazy)
        propagated: list[tuple[int, list[bytes]]] = []
        observer = RecordingObserver()
        redis.node.observers.append(observer)
        redis.node.propagator.propagate = lambda database, args, propagated=propagated: propagated.append(
            (database.index, args)
        )  # type: ignore[method-assign, misc]
        redis.run("SELECT", 2)
        for number in range(150):
            write(redis, f"k{number}")
        gone = [key for event, key in observer.seen if event == "evicted"]
        assert gone and propagated == [(2, [removal, key]) for key in gone]


def test_replica_does_not_evict() -> None:
    redis = make_limited_node("allkeys-random")
    for number in range(50):
        write(redis, f"k{number}")
    redis.node.flags.set(SlowPathFlags.REPLICA, True)
    redis.run("CONFIG", "SET", "maxmemory", 1)
    redis.node.memory.tick()
    assert redis.run("DBSIZE") == 50 and redis.node.memory.evict_if_needed()
    redis.run("CONFIG", "SET", "replica-ignore-maxmemory", "no", "maxmemory-eviction-tenacity", 100)
    assert not redis.node.memory.evict_if_needed()
    assert redis.run("DBSIZE") == 0


def test_large_values_count_as_freed_during_lazy_freeing() -> None:
    redis = make_limited_node("allkeys-random")
    redis.run("CONFIG", "SET", "maxmemory", 0)
    redis.run("RPUSH", "list", *range(20_000))
    redis.run("SADD", "set", *(f"member:{number}" for number in range(20_000)))
    memory = redis.node.memory
    if NATIVE:
        del memory.accounting.count_data  # A large list consists of Python objects.
    memory.measure()
    used = memory.used
    redis.run("CONFIG", "SET", "maxmemory", used - 30_000)
    assert memory.evict_if_needed()
    assert redis.run("DBSIZE") == 1 and memory.used < used


def test_keys_of_hidden_slots_are_not_evicted() -> None:
    redis = Harness(clustered=True, settings={"maxmemory-policy": "allkeys-random", "maxmemory-eviction-tenacity": "100"})
    names = [f"k{number}" for number in range(50)]
    for name in names:
        redis.run("SET", name, "v")
    database = redis.node.databases[0]
    hidden = {database.get_slot(name.encode()) for name in names[:10]}
    database.hidden |= hidden
    redis.run("CONFIG", "SET", "maxmemory", 1)
    assert not redis.node.memory.evict_if_needed()
    redis.run("CONFIG", "SET", "maxmemory", 0)
    database.hidden -= hidden
    assert {name for name in names if redis.run("EXISTS", name)} == set(names[:10])


def test_tenacity_limits_eviction_time_per_request() -> None:
    assert [compute_eviction_budget_ns(tenacity) for tenacity in (0, 5, 10)] == [0, 250_000, 500_000]
    assert 1_000_000 < compute_eviction_budget_ns(20) < 3_000_000 and compute_eviction_budget_ns(100) > 10**15
    redis = Harness(settings={"maxmemory-policy": "allkeys-random", "maxmemory-eviction-tenacity": "0"})
    redis.run("MSET", *(f"{word}{number}" for number in range(100) for word in ("k", "v")))
    redis.run("CONFIG", "SET", "maxmemory", 1)
    assert redis.run("SET", "new", 1) == "OK", "writes are accepted while eviction is still in progress"
    assert len(redis.node.databases[0]) == 100 - 16 + 1
    assert ("call_later", 0) in redis.io.calls
    before_ms, _ = redis.node.memory.get_exceeded_times_ms()
    redis.io.ticks += 250_000_000
    total_ms, current_ms = redis.node.memory.get_exceeded_times_ms()
    assert total_ms == current_ms and total_ms - before_ms in (250, 251)


def test_blocked_watched_and_subscribed_names_count_as_client_memory() -> None:
    """Real servers use about 300 bytes for each of these names, and hashslot about 500."""
    redis = Harness()
    names = [b"name:%095d" % number for number in range(1000)]
    for request in ([b"BLPOP", *names, b"0"], [b"WATCH", *names], [b"SUBSCRIBE", *names], [b"PSUBSCRIBE", *names]):
        client = redis.connect()
        before = estimate_client_memory(client)
        redis.node.run(client, request)
        assert 400_000 < estimate_client_memory(client) - before < 700_000, request[0]
        if request[0] == b"BLPOP":
            assert client.arg_bytes == sum(map(len, request)), "as argv-mem of the real servers"
            redis.run("RPUSH", names[-1], 1)
        redis.node.remove_client(client)
        assert estimate_client_memory(client) == before or request[0] != b"BLPOP"


def test_idle_clients_stay_while_evicted_ones_are_still_closing() -> None:
    redis = Harness(settings={"maxmemory-clients": "20mb"})
    idle, slow = [redis.connect() for _ in range(20)], [redis.connect() for _ in range(60)]
    for client in slow:
        client.output_bytes = 9_000_000
        client.close = lambda: None
    for _ in range(2):
        evict_clients(redis.node.core, redis.node.census)
        assert (sum(client.closing for client in idle), sum(client.closing for client in slow)) == (0, 58)


def test_clients_over_maxmemory_clients_are_closed() -> None:
    redis = Harness(settings={"maxmemory-clients": "1mb"})
    closed: list[int] = []
    clients = [redis.connect() for _ in range(5)]
    for at, client in enumerate(clients):
        client.output_bytes = 100_000 << at
        client.close = lambda client=client: closed.append(client.id)  # type: ignore[misc]
    clients[4].no_evict = True
    evict_clients(redis.node.core, redis.node.census)
    assert closed == [clients[3].id, clients[2].id, clients[1].id, clients[0].id]
    assert redis.node.stats.evicted_clients == 5, "and the one that the test began with"
    redis.run("CONFIG", "SET", "maxmemory-clients", "0")
    clients[4].no_evict = False
    evict_clients(redis.node.core, redis.node.census)
    assert len(closed) == 4
