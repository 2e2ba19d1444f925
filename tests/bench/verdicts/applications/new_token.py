"""Queues a mail under an idempotency token, and tries again after an error."""

import uuid

from redis import RedisError

OUTBOX = "app:{mail}:outbox"
TOKENS = "app:{mail}:tokens"
PUSH_ONCE = "if redis.call('SADD', KEYS[1], ARGV[1]) == 1 then redis.call('RPUSH', KEYS[2], ARGV[2]) end"


async def correct_send(client, mail):
    token = uuid.uuid4().hex
    try:
        await client.eval(PUSH_ONCE, 2, TOKENS, OUTBOX, token, mail)
    except RedisError:
        await client.eval(PUSH_ONCE, 2, TOKENS, OUTBOX, token, mail)
    return "queued"


async def broken_send(client, mail):
    try:
        await client.eval(PUSH_ONCE, 2, TOKENS, OUTBOX, uuid.uuid4().hex, mail)
    except RedisError:
        await client.eval(PUSH_ONCE, 2, TOKENS, OUTBOX, uuid.uuid4().hex, mail)
    return "queued"


async def check_mail_is_queued(client, call):
    assert await call("welcome") == "queued"
    assert await client.lindex(OUTBOX, 0) == "welcome"
