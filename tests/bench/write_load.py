"""Clients that each keep one pipeline of SETs in flight, optionally with a wait, which redis-benchmark cannot send."""

import contextlib
import itertools
import math
import selectors
import socket
import time
from functools import cache

from tests.bench.errors import BenchError
from tests.bench.load import CLIENTS
from tests.bench.requests import KEYS
from tests.support.processes.client import encode
from tests.support.processes.cluster import tag_of

KEY_TAG = tag_of(0).decode()
"""The hash tag of all keys."""
REPLY_TIMEOUT_S = 30


@cache
def build_pipelines(depth: int, *, with_wait: bool, waits_for_disks: bool = False) -> tuple[list[bytes], bytes]:
    """Return pipelines of `depth` SETs that cover all keys, and the reply that each must get.

    With `with_wait`, each ends in WAIT 1 or, if it `waits_for_disks`, in WAITAOF 1 1.
    """
    sets = [encode("SET", f"{{{KEY_TAG}}}:{number:012d}", "xxx") for number in range(KEYS)]
    wait, waited = (encode("WAIT", 1, 0), b":1\r\n") if with_wait else (b"", b"")
    if with_wait and waits_for_disks:
        wait, waited = encode("WAITAOF", 1, 1, 0), b"*2\r\n:1\r\n:1\r\n"
    return [b"".join(sets[start : start + depth]) + wait for start in range(0, KEYS, depth)], b"+OK\r\n" * depth + waited


def generate_load(
    address: tuple[str, int],
    pipelines: list[bytes],
    reply: bytes,
    seconds: float = math.inf,
    *,
    clients: int = CLIENTS,
    count: float = math.inf,
    awaits_last: bool = True,
) -> tuple[int, float]:
    """Keep one of the `pipelines` in flight per client, for `seconds` or until `count` have been sent.

    Without `awaits_last`, the pipelines that are in flight after `seconds` are abandoned.

    Returns: How many were answered, and in what time.

    Raises: BenchError unless each is answered with `reply`.
    """
    with contextlib.ExitStack() as stack:
        selector, requests = stack.enter_context(selectors.DefaultSelector()), itertools.cycle(pipelines)
        connections = [stack.enter_context(socket.create_connection(address)) for _ in range(clients)]
        received = dict.fromkeys(connections, b"")
        answered, began_s = 0, time.perf_counter()
        for connection in connections:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            selector.register(connection, selectors.EVENT_READ, connection)
            connection.sendall(next(requests))
        while received:
            if not (ready := selector.select(REPLY_TIMEOUT_S)):
                raise BenchError(f"no reply in {REPLY_TIMEOUT_S} s")
            is_over = time.perf_counter() > began_s + seconds
            for key, _ in ready:
                chunk = key.data.recv(4096)
                data = received[key.data] + chunk
                if data != reply:
                    if not chunk or not reply.startswith(data):
                        raise BenchError(f"unexpected reply or disconnect after {data!r}")
                    received[key.data] = data
                    continue
                answered += 1
                if is_over and not awaits_last:
                    return answered, time.perf_counter() - began_s
                if is_over or answered + len(received) > count:
                    del received[key.data]
                else:
                    received[key.data] = b""
                    key.data.sendall(next(requests))
        return answered, time.perf_counter() - began_s
