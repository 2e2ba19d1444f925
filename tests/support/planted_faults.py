"""Faults of a known size for an experiment's `call` step, of which the experiment itself knows nothing."""

import os
import signal
import time

import redis

from tests.support.processes.polling import until

PAUSE_MS = 200
LOST_WRITES = 50


class PlantedPause:
    """Suspends p1 for `PAUSE_MS`. `actual_ms` is the time between the two signals, which is longer on a busy machine."""

    actual_ms = 0.0

    def pause(self, hosts):
        os.kill(hosts["p1"].pid, signal.SIGSTOP)
        start_s = time.monotonic()
        time.sleep(PAUSE_MS / 1000)
        self.actual_ms = 1000 * (time.monotonic() - start_s)
        os.kill(hosts["p1"].pid, signal.SIGCONT)


def lose_writes(hosts):
    """Delete `LOST_WRITES` checked writes from p1. The last element of a list stays: it may not be acknowledged yet."""
    with redis.Redis(*hosts["p1"].address) as client:
        keys = client.keys("lab:check:*")
        for _ in range(LOST_WRITES):
            until(lambda: max(map(client.llen, keys)) > 1, "more checked writes")
            client.lpop(max(keys, key=client.llen))
