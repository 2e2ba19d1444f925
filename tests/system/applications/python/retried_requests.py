"""Explores five operations that are unsafe with redis-py's default retries, and prints each report."""

import os

import huey
import limits
import rq

from hashslot import Server


def enqueue(server, client):
    queue = rq.Queue(connection=client)
    with server.explore():
        queue.enqueue(os.getcwd)
    assert len(queue) == 1, f"RQ has {len(queue)} jobs"


def dequeue(server, client):
    queue = huey.RedisHuey(connection_pool=client.connection_pool, blocking=False)
    queue.task()(lambda: None)()
    with server.explore():
        task = queue.dequeue()
    assert task or queue.pending_count(), "Huey has lost the job"


def count_hit(server, client):
    storage = limits.storage.RedisStorage(server.url, connection_pool=client.connection_pool)
    limiter, limit = limits.strategies.FixedWindowRateLimiter(storage), limits.parse("5/hour")
    with server.explore():
        limiter.hit(limit)
    hits = limit.amount - limiter.get_window_stats(limit).remaining
    assert hits == 1, f"limits has counted {hits} hits"


def acquire(server, client):
    with server.explore():
        is_acquired = client.lock("lock").acquire(blocking=False)
    assert is_acquired or not client.exists("lock"), "The lock has no holder"


def count_visit(server, client):
    with server.explore():
        if client.incr("visits") == 1:
            client.expire("visits", 600)
    assert client.ttl("visits") > 0, "The counter has no TTL"


if __name__ == "__main__":
    with Server() as server:
        for operation in (enqueue, dequeue, count_hit, acquire, count_visit):
            try:
                for run in server.explore_runs():
                    with run, server.get_client(socket_timeout=None) as client:
                        operation(server, client)
            except AssertionError as report:
                print(report)
