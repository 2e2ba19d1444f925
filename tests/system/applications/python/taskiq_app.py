"""taskiq with list and stream brokers and a result backend, using the cluster variants on a cluster."""

import asyncio

from checks import CLUSTERED, URL, ok, worker
from taskiq import AsyncBroker, AsyncTaskiqDecoratedTask, SimpleRetryMiddleware
from taskiq_redis import (
    ListQueueBroker,
    ListQueueClusterBroker,
    RedisAsyncClusterResultBackend,
    RedisAsyncResultBackend,
    RedisStreamBroker,
    RedisStreamClusterBroker,
)

results = (RedisAsyncClusterResultBackend if CLUSTERED else RedisAsyncResultBackend)(URL, result_ex_time=60)
lists = (ListQueueClusterBroker if CLUSTERED else ListQueueBroker)(URL, queue_name="list")
streams = (RedisStreamClusterBroker if CLUSTERED else RedisStreamBroker)(URL, queue_name="stream")
seen: set[int] = set()


async def flaky(number: int) -> int:
    if number not in seen:
        seen.add(number)
        raise ValueError("not yet")
    return number * 2


def task_of(broker: AsyncBroker) -> AsyncTaskiqDecoratedTask:
    """Register `flaky` on `broker`, with retries and a result backend."""
    complete = broker.with_result_backend(results).with_middlewares(SimpleRetryMiddleware(default_retry_count=3))
    return complete.task(task_name="flaky", retry_on_error=True)(flaky)


of_list, of_stream = task_of(lists), task_of(streams)


async def main() -> None:
    for name, broker, task in (("list", "lists", of_list), ("stream", "streams", of_stream)):
        with worker("taskiq", "worker", f"taskiq_app:{broker}", "--workers", "1"):
            await task.broker.startup()
            job = await task.kiq(21)
            result = await job.wait_result(timeout=30)
            ok(f"a task on a {name} that fails is retried", result.return_value == 42)
            await task.broker.shutdown()


if __name__ == "__main__":
    asyncio.run(main())
