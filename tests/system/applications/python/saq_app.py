"""SAQ with a worker: retried, scheduled and deduplicated jobs."""

import asyncio
import time

from checks import URL, ok
from saq import Queue, Worker


async def flaky(context: dict[str, object], *, number: int) -> int:
    if context["job"].attempts < 3:
        raise ValueError("not yet")
    return number * 2


async def main() -> None:
    queue = Queue.from_url(URL)
    await queue.connect()
    await queue.sweep()  # Otherwise the worker sweeps at startup and treats a job that is being retried as lost.
    worker = Worker(queue, functions=[flaky], concurrency=2, dequeue_timeout=0.1)
    running = asyncio.create_task(worker.start())
    ok("a job that fails twice is retried", await queue.apply("flaky", number=21, retries=3) == 42)
    job = await queue.enqueue("flaky", number=4, retries=3, key="once", scheduled=int(time.time()) + 1)
    ok("a job is there once", job is not None and await queue.enqueue("flaky", number=4, key="once") is None)
    await job.refresh(30)
    ok("a job runs later", job.result == 8)
    await worker.stop()
    running.cancel()
    await queue.disconnect()


if __name__ == "__main__":
    asyncio.run(main())
