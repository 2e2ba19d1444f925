"""Queries that run in slices. Each reading of the harness's clock takes 5 microseconds."""

import pytest

from hashslot.node.commands.query_runner import CANNOT_WAIT, TIMED_OUT, run_query
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from tests.support.harness import Harness


@pytest.fixture
def redis():
    harness = Harness()
    harness.run("PING")
    return harness


def count_to(count, ended=None):
    try:
        for _ in range(count):
            yield None
        return count
    finally:
        if ended is not None:
            ended.append(True)


def wait_for(awaited):
    yield awaited
    return awaited.value


def test_short_query_replies_at_once(redis):
    assert run_query(redis.node.context, count_to(10)) == 10


def test_long_query_blocks_its_client_and_continues_in_slices(redis):
    reply = run_query(redis.node.context, count_to(1000))
    assert reply.blocks_client and redis.finish(reply) == 1000
    assert redis.io.calls.count(("call_later", 0)) >= 4


def test_query_continues_when_what_it_awaits_is_ready(redis):
    reply = run_query(redis.node.context, wait_for(awaited := Deferred()))
    assert not redis.io.timers
    awaited.resolve(7)
    assert redis.finish(reply) == 7


def test_query_in_a_transaction_is_not_suspended_and_cannot_wait(redis):
    redis.node.context.may_block = False
    assert run_query(redis.node.context, count_to(1000)) == 1000
    with pytest.raises(CommandError, match=CANNOT_WAIT):
        run_query(redis.node.context, wait_for(Deferred()))


@pytest.mark.parametrize("may_block", [True, False])
def test_query_ends_with_an_error_at_its_timeout(redis, may_block):
    redis.node.context.may_block, ended = may_block, []
    with pytest.raises(CommandError, match=TIMED_OUT):
        redis.finish(run_query(redis.node.context, count_to(10**9, ended), timeout_ms=5))
    assert ended


def test_query_is_abandoned_when_its_client_has_gone(redis):
    run_query(redis.node.context, count_to(10**9, ended := []))
    redis.node.remove_client(redis.client)
    redis.io.timers.pop()()
    assert ended and not redis.io.timers
