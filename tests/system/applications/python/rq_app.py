"""RQ with a worker and its scheduler: retried and delayed jobs, and rq-scheduler."""

from datetime import timedelta

from checks import URL, ok, until, worker
from redis import Redis
from rq import Queue, Retry
from rq_jobs import flaky
from rq_scheduler import Scheduler


def main() -> None:
    connection = Redis.from_url(URL)
    queue = Queue("jobs", connection=connection)
    with worker("rq.cli", "worker", "--with-scheduler", "--url", URL, "jobs"):
        first = queue.enqueue(flaky, URL, "first", retry=Retry(max=2))
        until(lambda: first.get_status(refresh=True) == "finished", "finished")
        ok("a job that fails is retried", first.return_value() == 2)
        later = queue.enqueue_in(timedelta(seconds=1), flaky, URL, "first")
        until(lambda: later.get_status(refresh=True) == "finished", "finished")
        ok("a job runs later")
        scheduler = Scheduler(queue=queue, connection=connection)
        job = scheduler.enqueue_in(timedelta(seconds=0), flaky, URL, "first")
        ok("rq-scheduler has one job, once", job in scheduler and len(list(scheduler.get_jobs())) == 1)
        with_lock = scheduler.acquire_lock()
        scheduler.enqueue_jobs()
        scheduler.remove_lock()
        until(lambda: job.get_status(refresh=True) == "finished", "finished")
        ok("rq-scheduler hands its job over", with_lock)


if __name__ == "__main__":
    main()
