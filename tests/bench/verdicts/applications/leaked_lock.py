"""Publishes a report while it holds a lock."""

import uuid

LOCK = "app:lock"
REPORT = "app:report"
RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end"


async def correct_publish(client, text):
    token = uuid.uuid4().hex
    try:
        is_acquired = await client.set(LOCK, token, nx=True, ex=300)
        if not is_acquired and await client.get(LOCK) != token:
            return "busy"
        await client.set(REPORT, text)
    finally:
        await client.eval(RELEASE, 1, LOCK, token)
    return "published"


async def broken_publish(client, text):
    token = uuid.uuid4().hex
    is_acquired = await client.set(LOCK, token, nx=True, ex=300)
    if not is_acquired and await client.get(LOCK) != token:
        return "busy"
    await client.set(REPORT, text)
    await client.eval(RELEASE, 1, LOCK, token)
    return "published"


async def check_report_is_published_and_lock_is_released(client, call):
    assert await call("sales") == "published"
    assert await client.get(REPORT) == "sales"
    assert not await client.exists(LOCK)
