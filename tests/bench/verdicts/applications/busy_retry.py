"""Registers a worker, and tries again after an error."""

from redis import RedisError

WORKERS = "app:workers"


async def correct_register(client, worker):
    for attempts_left in reversed(range(3)):
        try:
            await client.sadd(WORKERS, worker)
            break
        except RedisError:
            if not attempts_left:
                raise
    return "registered"


async def broken_register(client, worker):
    while True:
        try:
            await client.sadd(WORKERS, worker)
            return "registered"
        except RedisError:
            continue


async def check_worker_is_registered(client, call):
    assert await call("first") == "registered"
    assert await client.smembers(WORKERS) == {"first"}
