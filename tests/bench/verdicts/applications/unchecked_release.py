"""Takes a lock and releases it, with a fallback if the release fails."""

import uuid

from redis import RedisError

LOCK = "app:lock:"
UNLOCK = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])"


async def correct_probe(client, name):
    token = uuid.uuid4().hex
    await client.set(LOCK + name, token, nx=True, ex=300)
    try:
        await client.eval(UNLOCK, 1, LOCK + name, token)
    except RedisError:
        await client.eval(UNLOCK, 1, LOCK + name, token)
    return "released"


async def broken_probe(client, name):
    token = uuid.uuid4().hex
    await client.set(LOCK + name, token, nx=True, ex=300)
    try:
        await client.eval(UNLOCK, 1, LOCK + name, token)
    except RedisError:
        await client.delete(LOCK + name)
    return "released"


async def check_lock_is_released(client, call):
    assert await call("import") == "released"
    assert not await client.exists(LOCK + "import")
