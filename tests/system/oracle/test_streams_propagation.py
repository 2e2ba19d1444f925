"""Check that stream commands are propagated to replicas as the real servers propagate them."""

import pytest

from tests.support.harness import Harness
from tests.support.oracle.oracle import PropagationRecorder
from tests.system.oracle.propagation import check_propagation
from tests.system.oracle.reference_servers import ReferenceServers

PROPAGATED = """
    XADD s 1-1 a 1
    XADD s 2-* a 1
    XADD s MAXLEN 10 3-* a 1
    XADD s MAXLEN ~ 2 4 a 1
    XADD s MAXLEN ~ 2 LIMIT 10 5 a 1
    XADD s MINID ~ 2 6-* a 1
    XADD s MINID = 2 7 a 1
    XADD s MAXLEN = 3 8 a 1
    xadd s NOMKSTREAM 9 a 1
    XADD nothing NOMKSTREAM 9 a 1
    XADD s 9 a 1
    XDEL s 8 99
    XDEL s 99
    XTRIM s MAXLEN 2
    XTRIM s MAXLEN 2
    XTRIM s MAXLEN ~ 0
    XTRIM s MINID ~ 99
    XADD s 10 a 1
    XADD s 11 a 1
    XADD s 12 a 1
    XTRIM s MINID 11
    XADD s MINID ~ 99 13 a 1
    XSETID s 14 ENTRIESADDED 20
    XADD s 15 a 1
    XADD s 16 a 1
    XADD s 17 a 1
    XADD s 18 a 1
    XGROUP CREATE s g 0
    XGROUP CREATE s h $ MKSTREAM
    XGROUP CREATE s g 0
    XGROUP SETID s h 5 ENTRIESREAD 3
    XGROUP CREATECONSUMER s h c
    XGROUP CREATECONSUMER s h c
    XGROUP DELCONSUMER s h c
    XGROUP DELCONSUMER s h c
    XGROUP DESTROY s h
    XGROUP DESTROY s h
    XREADGROUP GROUP g d NOACK COUNT 1 STREAMS s >
    XREADGROUP GROUP g d NOACK COUNT 1 STREAMS s >
    XGROUP CREATECONSUMER s g c
    XREADGROUP GROUP g c STREAMS s 0
    XREADGROUP GROUP g e NOACK STREAMS s 0
    XACK s g 15
    XACK s g 15
    XCLAIM s g d 0 16
    XCLAIM s g d 100000 16
    XCLAIM s g d 0 15 FORCE JUSTID
    XCLAIM s g d 0 16-0 RETRYCOUNT 5 TIME 1000
    XCLAIM s g d 0 99 LASTID 30
    XCLAIM s g d 0 16 LASTID 31
    XAUTOCLAIM s g c 0 0
    XAUTOCLAIM s g c 100000 0
    XDEL s 15
    XCLAIM s g c 0 15
    XDEL s 16
    XAUTOCLAIM s g c 0 0
    XREAD STREAMS s 0
    XPENDING s g
"""


def test_propagation_matches(servers: ReferenceServers) -> None:
    check_propagation(servers, PROPAGATED)


PROPAGATED_SINCE_7_2_5 = """
    XADD s 1 a 1
    XADD s 2 a 1
    XADD s 3 a 1
    XADD r 1 a 1
    XGROUP CREATE s g 0
    XGROUP CREATE r g 0
    XREADGROUP GROUP g c COUNT 2 STREAMS s r > >
    XREADGROUP GROUP g c COUNT 2 STREAMS s r > >
    XGROUP CREATECONSUMER s g d
    XREADGROUP GROUP g d STREAMS s >
    XREADGROUP GROUP g new NOACK STREAMS s >
    XGROUP SETID s g 1
    XREADGROUP GROUP g d STREAMS s >
    XREADGROUP GROUP g d STREAMS s 3
"""
"""The last request rereads nothing. Valkey 9.1 would not propagate the delivery counts that rereading raises."""


def test_group_read_counter_is_propagated_like_valkey(servers: ReferenceServers) -> None:
    """Redis 7.0 propagates it only with NOACK, so its replicas lose count."""
    check_propagation(servers, PROPAGATED_SINCE_7_2_5, "valkey")


CONSUMERS_WITHOUT_DELIVERIES = """
    XGROUP CREATE s g 0 MKSTREAM
    XREADGROUP GROUP g c STREAMS s >
    XREADGROUP GROUP g c STREAMS s >
    XREADGROUP GROUP g d STREAMS s 0
"""


def test_consumer_that_receives_nothing_is_propagated_like_redis_8(servers: ReferenceServers) -> None:
    """Redis 7.0 and Valkey propagate it only with NOACK, so their replicas lack the consumer."""
    check_propagation(servers, CONSUMERS_WITHOUT_DELIVERIES, "redis8")


@pytest.mark.parametrize("policy", ["DELREF", "ACKED"])
@pytest.mark.parametrize("line", ["XTRIM s MINID ~ 3 {}", "XTRIM s MINID ~ 9 {}", "XADD s {} MINID ~ 3 4 a 1"])
def test_approximate_trim_within_a_node_leaves_a_replica_the_same_entries(line: str, policy: str) -> None:
    primary, replica = Harness(), Harness()
    recorder = PropagationRecorder(primary)
    for request in ("XADD s 1 a 1", "XADD s 2 a 1", "XADD s 3 a 1", line.format(policy)):
        for command in recorder.capture(*request.encode().split()):
            replica.run(*command)
    assert primary.run("XLEN", "s") < 3
    assert replica.run("XRANGE", "s", "-", "+") == primary.run("XRANGE", "s", "-", "+")


@pytest.mark.parametrize("claim", ["XCLAIM s g new 0 1", "XAUTOCLAIM s g new 0 0"])
def test_consumer_that_claims_nothing_exists_on_a_replica_too(claim: str) -> None:
    primary, replica = Harness(), Harness()
    recorder = PropagationRecorder(primary)
    for request in ("XGROUP CREATE s g 0 MKSTREAM", claim):
        for command in recorder.capture(*request.encode().split()):
            replica.run(*command)
    assert [server.run("XGROUP", "CREATECONSUMER", "s", "g", "new") for server in (primary, replica)] == [0, 0]
