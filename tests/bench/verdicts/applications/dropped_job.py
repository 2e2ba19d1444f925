"""Takes a job from a queue, and records its result."""

QUEUE = "app:{jobs}:waiting"
TAKEN = "app:{jobs}:taken:"
RESULTS = "app:results"


async def correct_work(client, worker):
    await client.lmove(QUEUE, TAKEN + worker, "RIGHT", "LEFT")
    for job in await client.lrange(TAKEN + worker, 0, -1):
        await client.hset(RESULTS, job, worker)
        await client.lrem(TAKEN + worker, 1, job)
    return "idle"


async def broken_work(client, worker):
    job = await client.rpop(QUEUE)
    if job is not None:
        await client.hset(RESULTS, job, worker)
    return "idle"


async def check_job_is_done(client, call):
    await client.lpush(QUEUE, "mail")
    assert await call("first") == "idle"
    assert await client.hget(RESULTS, "mail") == "first"
    assert await client.llen(QUEUE) == 0
