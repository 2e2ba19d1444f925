"""Counts a vote and records its voter, and tries again if the second write fails."""

import uuid

from redis import RedisError

VOTES = "app:votes"
VOTERS = "app:voters"


async def correct_vote(client, voter):
    await client.sadd(VOTES, uuid.uuid4().hex)
    try:
        await client.sadd(VOTERS, voter)
    except RedisError:
        await client.sadd(VOTERS, voter)
    return "counted"


async def broken_vote(client, voter):
    for is_last in (False, True):
        await client.sadd(VOTES, uuid.uuid4().hex)
        try:
            await client.sadd(VOTERS, voter)
            break
        except RedisError:
            if is_last:
                raise
    return "counted"


async def check_vote_is_counted(client, call):
    assert await call("ann") == "counted"
    assert await client.scard(VOTES) == 1
