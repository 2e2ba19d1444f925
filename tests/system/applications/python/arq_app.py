"""arq with a worker: retried, deferred and deduplicated jobs."""

import asyncio

from arq import Retry, create_pool
from arq.connections import RedisSettings
from arq.worker import Worker
from checks import URL, ok


async def flaky(context: dict[str, object], number: int) -> int:
    if context["job_try"] < 3:
        raise Retry(defer=0.1)
    return number * 2


async def main() -> None:
    pool = await create_pool(RedisSettings.from_dsn(URL))
    worker = Worker([flaky], redis_pool=pool, handle_signals=False, poll_delay=0.05)
    running = asyncio.create_task(worker.async_run())
    job = await pool.enqueue_job("flaky", 21, _job_id="once")
    ok("a job is there once", job is not None and await pool.enqueue_job("flaky", 21, _job_id="once") is None)
    ok("a job that fails twice is retried", await job.result(timeout=30) == 42)
    later = await pool.enqueue_job("flaky", 4, _defer_by=0.5)
    ok("a job runs later", later is not None and await later.result(timeout=30) == 8)
    await worker.close()
    running.cancel()


if __name__ == "__main__":
    asyncio.run(main())
