"""Celery with Redis as broker and result backend: retried and delayed tasks, and a chord."""

from celery import Celery, chord
from checks import URL, ok, worker

app = Celery("jobs", broker=URL, backend=URL)
app.conf.update(broker_connection_retry_on_startup=True, worker_hijack_root_logger=False)


@app.task(name="flaky", bind=True, max_retries=3)
def flaky(self, number: int) -> int:
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return number * 2


@app.task(name="total")
def total(numbers: list[int]) -> int:
    return sum(numbers)


def main() -> None:
    with worker("celery", "-A", "celery_app", "worker", "--pool", "threads", "--concurrency", "2", "--loglevel", "WARNING"):
        ok("a task that fails twice is retried", flaky.delay(21).get(timeout=60) == 42)
        ok("a task runs later", total.apply_async(([1, 2],), countdown=0.5).get(timeout=30) == 3)
        ok("a chord joins its tasks", chord([flaky.s(one) for one in range(5)])(total.s()).get(timeout=60) == 20)


if __name__ == "__main__":
    main()
