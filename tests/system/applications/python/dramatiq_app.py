"""Dramatiq with a worker process: retried and delayed messages."""

import dramatiq
from checks import URL, ok, worker
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)


@dramatiq.actor(max_retries=3, min_backoff=50, max_backoff=100, store_results=True)
def flaky(name: str) -> int:
    calls = broker.client.incr(f"calls:{name}")
    if calls < 3:
        raise ValueError("not yet")
    return int(calls)


def main() -> None:
    with worker("dramatiq", "dramatiq_app", "--processes", "1", "--threads", "2"):
        ok("a message that fails twice is retried", flaky.send("a").get_result(block=True, timeout=30_000) == 3)
        later = flaky.send_with_options(args=("a",), delay=300)
        ok("a message comes later", later.get_result(block=True, timeout=30_000) == 4)
        broker.join("default")
        ok("the queue is empty", broker.client.llen("dramatiq:default") == 0)


if __name__ == "__main__":
    main()
