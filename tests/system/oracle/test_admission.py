"""Whether a command is allowed, refused or paused: server states crossed with ways of calling, against real servers.

Each state is combined with every command, script command and set of script flags. Pairs of states, and the ways of calling
that need a connection or a round trip per call, get a seeded sample of the scripts. The node is a real process on the
engine that the tests use, and CI runs this directory on both.
"""

import os
import random
from collections.abc import Iterator
from contextlib import ExitStack, closing
from itertools import combinations

import pytest

from hashslot.node.protocol.resp import encode_request
from tests.support.oracle.replies import RawConnection
from tests.support.processes.servers import start
from tests.system.oracle.admission_cases import DIRECT_CALLS, SCRIPT_CALLS, STATES, AdmissionDriver

pytestmark = pytest.mark.real

SEED = int(os.environ.get("HASHSLOT_ADMISSION_SEED", "1"))
SAMPLE_SIZE = int(os.environ.get("HASHSLOT_ADMISSION_SAMPLE", "40"))

ROLES = {"read-only replica", "writable replica", "stale replica"}
COMBINATIONS = [(), *combinations(STATES, 1), *(pair for pair in combinations(STATES, 2) if not ROLES.issuperset(pair))]
WAYS = {
    "alone": AdmissionDriver.play_alone,
    "in a transaction": AdmissionDriver.play_in_transaction,
    "queued before the state began": AdmissionDriver.play_queued_earlier,
    "in the transaction that begins the state": AdmissionDriver.play_entering_in_transaction,
}


@pytest.fixture(scope="module")
def drivers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[AdmissionDriver]]:
    directory = tmp_path_factory.mktemp("admission")
    with ExitStack() as stack:
        kinds = ("hashslot", "redis8", "valkey")
        yield [AdmissionDriver(stack.enter_context(start(kind, directory)), stack) for kind in kinds]


@pytest.mark.parametrize("states", COMBINATIONS, ids=lambda states: " and ".join(states) or "healthy")
def test_calls_are_admitted_as_by_real_servers(drivers, states):
    for way, play in WAYS.items():
        if not states and "state" in way:
            continue
        if "out of memory" in states and "begins" in way:
            continue  # Redis then answers from its last memory check, which belongs to an earlier test.
        is_exhaustive = len(states) < 2 and "queued" not in way
        sample = random.Random(f"{SEED} {states} {way}").sample(SCRIPT_CALLS, SAMPLE_SIZE)
        calls = DIRECT_CALLS + (SCRIPT_CALLS if is_exhaustive else sample)
        differences = []
        for call, ours, redis8, valkey in zip(calls, *(play(driver, states, calls) for driver in drivers), strict=True):
            # Redis 8.8 does not check the keys of a queued command again if the ACL has changed since.
            is_recheck = "ACL denies keys" in states and "state" in way and not call.runner
            expected = valkey.replace("Valkey", "Redis") if is_recheck else redis8
            if ours != expected:
                differences.append(f"{call}\n  ours:     {ours}\n  expected: {expected}")
        assert not differences, f"{way}, HASHSLOT_ADMISSION_SEED={SEED}:\n" + "\n".join(differences[:10])


TRANSFER = b"""
    redis.call('decrby', 'a', 5)
    while not redis.call('info', 'replication'):find('connected_slaves:0') do end
    return redis.call('incrby', 'b', 5)
"""


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_script_that_has_written_finishes_after_its_last_replica_is_lost(kind, tmp_path):
    options = ("--min-replicas-to-write", "1", "--busy-reply-threshold", "50", "--repl-diskless-sync-delay", "0")
    with start(kind, tmp_path, *options) as primary, start("redis8", tmp_path) as replica:
        replica.client.replicaof("127.0.0.1", primary.port)
        primary.until(lambda: primary.info().get("min_slaves_good_slaves") == 1, "writable")
        primary.client.mset({"a": 10, "b": 0})
        with closing(RawConnection(primary.port)) as caller, closing(RawConnection(primary.port)) as other:
            caller.socket.sendall(encode_request([b"EVAL", TRANSFER, b"0"]))
            primary.until(lambda: other.call(b"PING").value.startswith(b"BUSY"), "busy")
            replica.kill()
            assert caller.read().value == b"5"
        assert primary.client.mget("a", "b") == [b"5", b"5"]


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_paused_replica_reads_the_stream_without_applying_it(kind, tmp_path):
    options = ("--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "3600")
    with start("redis8", tmp_path, *options) as primary, start(kind, tmp_path) as replica:
        replica.client.replicaof("127.0.0.1", primary.port)
        replica.until_caught_up(primary)
        primary.client.set("n", 0)  # After the full sync, so that the stream's SELECT precedes the pause.
        replica.until_caught_up(primary)
        replica.client.execute_command("CLIENT PAUSE", 600_000, "WRITE")
        applied = replica.info()["slave_repl_offset"]
        for _ in range(3):
            primary.client.incr("n")
            sent = primary.info()["master_repl_offset"]
            replica.until(lambda sent=sent: replica.info()["slave_read_repl_offset"] == sent, "reading")
        assert (replica.info()["slave_repl_offset"], replica.client.get("n")) == (applied, b"0")
        replica.client.client_unpause()
        primary.client.incr("n")
        replica.until_caught_up(primary)
        assert replica.client.get("n") == b"4"


MONITORED = """
    SELECT 3 | EVAL return(1) 0 | EVAL return(redis.call('get','k')) 0 | EVAL_RO redis.call('select',2)redis.call('ping') 0
    EVALSHA 0 0 | FCALL f 0 | MULTI | SET k v | DISCARD | MULTI | SET k v | EVAL return(redis.call('get','k')) 0 | EXEC
    GET | INCR k | EXEC x | BLPOP nothing 0.001 | CLIENT PAUSE 0 ALL x | CLIENT PAUSE 9223372036854775807
    MULTI | SET a 1 | EXEC x | GET a | EVAL return(redis.call('wait',1,0)) 0 | EVAL return(redis.call('waitaof',0,1,0)) 0
    SADD s b c a | EVAL return(redis.call('sort','s','by','nosort')) 0 | RESET | ECHO end
"""


def test_replies_and_monitor_lines_match_redis(tmp_path):
    def observe(kind):
        with start(kind, tmp_path) as server, ExitStack() as stack:
            server.client.function_load("#!lua name=l\nredis.register_function('f', function() redis.call('ping') end)")
            monitor, client = (stack.enter_context(closing(RawConnection(server.port))) for _ in range(2))
            monitor.call(b"MONITOR")
            requests = [one.split() for line in MONITORED.strip().encode().splitlines() for one in line.split(b"|")]
            replies, lines = [(request, client.call(*request)) for request in requests], [b""]
            address = b"%b:%d" % (b"127.0.0.1", client.socket.getsockname()[1])
            while not lines[-1].endswith(b'"end"'):
                lines.append(monitor.read().value.partition(b" ")[2].replace(address, b"client"))
            return replies + lines

    assert observe("hashslot") == observe("redis8")
