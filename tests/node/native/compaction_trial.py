"""Delete most keys of one shape, compact the heap, and check the result. Run as a program, with the names of shapes.

It needs a process of its own, because compaction depends on all that Python has allocated.
"""

import sys
from collections.abc import Callable

from hashslot.node.persistence.payload import dump
from tests.support.engines.connections import core
from tests.support.generators.value_shapes import SHAPES, Request
from tests.support.harness import Harness

_FILL_BYTES = 12 << 20
_STEP_BUCKETS = 1000
_TEXT = b"x" * 300

TRIALS: dict[str, Callable[[bytes], list[Request]]] = {
    **{name: shape.create for name, shape in SHAPES.items() if name != "time series"},
    "long string": lambda key: [[b"SET", key, _TEXT * 20]],
    "hash of long values": lambda key: [[b"HSET", key, b"a", _TEXT, b"b", _TEXT]],
    "hash of long values with a TTL": lambda key: [[b"HSETEX", key, b"EX", b"99", b"FIELDS", b"1", b"a", _TEXT]],
    "set of long members": lambda key: [[b"SADD", key, _TEXT + b"a", _TEXT + b"b"]],
    "sorted set of long members": lambda key: [[b"ZADD", key, b"1", _TEXT + b"a", b"2", _TEXT + b"b"]],
    "top-k of long items": lambda key: [[b"TOPK.RESERVE", key, b"3"], [b"TOPK.ADD", key, _TEXT * 9, _TEXT * 10]],
    "short time series": lambda key: [[b"TS.ADD", key, b"1", b"1", b"LABELS", b"room", _TEXT * 9]],
}


def compact() -> int:
    """Compact the heap until there is nothing to do, and return the number of steps."""
    steps = 0
    while core.release_step() | core.defrag_step(_STEP_BUCKETS):
        steps += 1
    return steps


def run_trial(redis: Harness, name: str) -> None:
    """Assert that compaction closes most gaps between the keys of the shape `name` in few steps, and changes no value."""
    keys: list[bytes] = []
    full = core.allocated_bytes() + _FILL_BYTES
    while core.allocated_bytes() < full:
        keys.append(b"%d" % len(keys))
        for request in TRIALS[name](keys[-1]):
            redis.run(*(bytes(bytearray(arg)) for arg in request))  # A client's arguments are never shared.
    data = redis.node.databases[0].data
    data.pack_all()
    kept = keys[::4]
    digests = [hash(dump(data.peek(key)[0])) for key in kept]
    compact()
    initial = core.count_heap_gaps()
    redis.run("DEL", *set(keys).difference(kept))
    opened = core.count_heap_gaps() - initial
    steps = compact()
    left = core.count_heap_gaps() - initial
    print(f"{name}: {len(keys)} keys, gaps of {opened} bytes, {left} after {steps} steps", flush=True)
    assert left < _FILL_BYTES / 4
    assert steps < 300
    assert digests == [hash(dump(data.peek(key)[0])) for key in kept]
    for key in kept[:20]:
        for request in TRIALS[name](key):
            redis.node.run(redis.client, request)  # Changes the moved value, or fails because the key exists.
    redis.run("DEL", *kept)
    compact()


if __name__ == "__main__":
    harness = Harness()
    for shape_name in sys.argv[1:]:
        run_trial(harness, shape_name)
