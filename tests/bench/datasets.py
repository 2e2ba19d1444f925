"""Generate requests that fill a server with collections of a given size as fast as possible."""

from collections.abc import Iterator

from tests.bench.servers import BenchServer
from tests.support.processes.client import encode

ADD_COMMANDS = {"hash": "HSET", "list": "RPUSH", "set": "SADD", "zset": "ZADD", "stream": "XADD"}
"""The command that adds elements to each collection type."""
MIXED_ELEMENTS = 5
"""The number of elements per collection in the mixed dataset."""
_ELEMENTS_A_REQUEST = 200
_REQUESTS_AT_A_TIME = 50


def make_element(number: int) -> bytes:
    """Return the 15-byte name of element `number`. Names do not sort in numeric order."""
    return b"element:%07d" % (number * 7919 % 10_000_000)


def generate_add_requests(kind: str, key: str, count: int) -> Iterator[bytes]:
    """Yield requests that add `count` elements to the collection of type `kind` at `key`."""
    command = ADD_COMMANDS[kind]
    if kind == "stream":
        for number in range(count):
            yield encode(command, key, b"%d-1" % (number + 1), "field", make_element(number))
        return
    for start in range(0, count, _ELEMENTS_A_REQUEST):
        words: list[bytes | int] = []
        for number in range(start, min(start + _ELEMENTS_A_REQUEST, count)):
            if kind == "zset":
                words += [number, make_element(number)]
            elif kind == "hash":
                words += [make_element(number), number]
            else:
                words.append(make_element(number))
        yield encode(command, key, *words)


def generate_mixed_requests(count: int) -> Iterator[bytes]:
    """Yield requests that create `count` keys: half strings, and half collections of all types."""
    for number in range(count // 2):
        yield encode("SET", b"string:%012d" % number, b"value:%026d" % number)
    for kind in ADD_COMMANDS:
        for number in range(count // 2 // len(ADD_COMMANDS)):
            yield from generate_add_requests(kind, f"{kind}:{number:012d}", MIXED_ELEMENTS)


def fill(server: BenchServer, kind: str, key: str, count: int) -> None:
    """Add `count` elements to the collection of type `kind` at `key`."""
    with server.connect() as client:
        client.execute_all(generate_add_requests(kind, key, count), _REQUESTS_AT_A_TIME)
