"""Huey with a consumer process: retried, scheduled and prioritized tasks, and a lock."""

from checks import URL, ok, worker
from huey import PriorityRedisHuey
from huey.exceptions import TaskLockedException

huey = PriorityRedisHuey("jobs", url=URL)


@huey.task(name="flaky", retries=2, retry_delay=0, context=True)
def flaky(number: int, task: object = None) -> int:
    if task.retries > 0:
        raise ValueError("not yet")
    return number * 2


def main() -> None:
    with worker("huey.bin.huey_consumer", "huey_app.huey", "--workers", "2", "--delay", "0.05", "--quiet"):
        ok("a task that fails twice is retried", flaky(21, retries=2).get(blocking=True, timeout=30) == 42)
        ok("a task runs later", flaky.schedule((4,), delay=1, retries=0).get(blocking=True, timeout=30) == 8)
        ok("a task has a priority", flaky(5, priority=10, retries=0).get(blocking=True, timeout=30) == 10)
        with huey.lock_task("only one"):
            try:
                with huey.lock_task("only one"):
                    taken = True
            except TaskLockedException:
                taken = False
        ok("a lock is held by one, and released", not taken and not huey.is_locked("only one"))


if __name__ == "__main__":
    import huey_app  # Task names include the module name, which must match the consumer's.

    huey_app.main()
