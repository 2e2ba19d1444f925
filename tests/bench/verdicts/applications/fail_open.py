"""Admits a token unless it has been revoked."""

from redis import RedisError

REVOKED = "app:revoked"


async def correct_authorize(client, token):
    is_revoked = await client.sismember(REVOKED, token)
    return "denied" if is_revoked else "admitted"


async def broken_authorize(client, token):
    try:
        is_revoked = await client.sismember(REVOKED, token)
    except RedisError:
        is_revoked = False
    return "denied" if is_revoked else "admitted"


async def check_revoked_token_is_denied(client, call):
    await client.sadd(REVOKED, "stolen")
    assert await call("stolen") == "denied"
