"""Ports for the servers that tests start. Each test process has a range of its own, so tests can run in parallel.

A process claims a range by keeping its first port bound. It hands out the others in turn, so the port of a node that is
down stays free for its restart. All ports and their bus ports are below 32768, where ephemeral ports begin.
"""

import contextlib
import functools
import itertools
import socket
import threading
from collections.abc import Iterator

BUS_PORT_OFFSET = 10_000
_RANGE_SIZE = 400
_FIXED_PORTS = (16379, 17000, 19306, 19416)
"""Default bus ports, and the ends of the ports in the stored files of released versions."""
_RANGES = [
    ports
    for ports in (range(first, first + _RANGE_SIZE) for first in range(12_800, 22_400, _RANGE_SIZE))
    if not any(port in ports for port in _FIXED_PORTS)
]
_lock = threading.Lock()


@functools.cache
def _claim_range() -> tuple[socket.socket, Iterator[int]]:
    """Return the socket that reserves this process's range, and an endless cycle through the range's other ports."""
    claim = socket.socket()
    for ports in _RANGES:
        with contextlib.suppress(OSError):
            claim.bind(("127.0.0.1", ports[0]))
            return claim, itertools.cycle(ports[1:])
    raise RuntimeError(f"More than {len(_RANGES)} test processes need ports. Run fewer workers (pytest -n).")


def _can_listen(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def find_free_port_range(count: int) -> int:
    """Return the first of `count` consecutive free ports whose bus ports are also free."""
    with _lock:
        found: list[int] = []
        for port in itertools.islice(_claim_range()[1], 2 * _RANGE_SIZE):
            if not (_can_listen(port) and _can_listen(port + BUS_PORT_OFFSET)):
                continue
            found = [*found, port] if found[-1:] == [port - 1] else [port]
            if len(found) == count:
                return found[0]
    raise RuntimeError(f"This test process has no {count} consecutive free ports.")


def free_port() -> int:
    """Return a free port whose bus port is also free."""
    return find_free_port_range(1)


def is_listening(port: int) -> bool:
    """Return whether anything is listening on 127.0.0.1:`port`."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
