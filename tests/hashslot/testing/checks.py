"""Clients and checks for the tests of faults."""

import threading
from contextlib import suppress

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.support.processes.polling import until

ONCE = {"retry": Retry(NoBackoff(), 0)}
"""Client options that turn redis-py's retries off."""


class Writer(threading.Thread):
    """Sends INCR to one node without retries until that fails, and records the last reply."""

    def __init__(self, node):
        super().__init__()
        self.client, self.acknowledged, self.stops = redis.Redis(*node.address, socket_timeout=30, **ONCE), 0, False

    def run(self):
        with suppress(redis.RedisError), self.client:
            while not self.stops:
                self.acknowledged = self.client.incr("n")


def check_no_write_is_lost(servers, fault):
    writer = Writer(servers.node("n"))
    writer.start()
    try:
        until(lambda: writer.acknowledged > 20, "writing")
        getattr(servers, fault)("n")
    finally:
        writer.stops = True
        servers.heal()
        writer.join()
    with servers.get_client() as client:
        assert int(client.get("n")) >= writer.acknowledged
