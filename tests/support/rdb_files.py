"""RDB files that an in-process node or a real server has written."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from tests.support.generators.rdb_samples import EDGE_INTS, NEARLY_INTS, noise
from tests.support.harness import Harness
from tests.support.processes.servers import ServerProcess, start


def start_real(kind: str, directory: Path, *options: str) -> ServerProcess:
    """Start a real server that loads and keeps its files in `directory`."""
    return start(kind, directory, "--enable-debug-command", "yes", *options, in_place=True)


@pytest.fixture(scope="session", params=["redis", "valkey"])
def real(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """Yield each kind of server in turn. It is shared by all tests, so use FLUSHALL."""
    with start_real(request.param, tmp_path_factory.mktemp(request.param)) as server:
        yield server


TEXTS = [b"", b"x", b"x" * 63, b"x" * 64, b"ab" * 40, noise(64), noise(30), b"\0", b"\xc0\xc1\xff", b"caf\xc3\xa9"]
TEXTS += NEARLY_INTS
TEXTS += [b"%d" % number for number in EDGE_INTS]
SCORES = ["0", "-0", "1", "-7", "2.5", "0.1", "1e300", "-1e-300", "inf", "-inf", "3.4028234663852886e38"]
SCORES += ["4611686018427387904"]


def requests() -> Iterator[list[object]]:
    """Yield commands that create keys at the boundaries of every encoding."""
    for number, text in enumerate([*TEXTS, b"y" * 70_000, noise(20_000)]):
        yield ["SET", b"string:%d" % number, text]
        yield ["HSET", b"hash:%d" % number, "field", text, text, "value"]
        yield ["RPUSH", b"list:%d" % number, text, "element", text]
        yield ["SADD", b"set:%d" % number, text, "member"]
        yield ["ZADD", b"zset:%d" % number, number, text, SCORES[number % len(SCORES)], "member"]
        yield ["SET", b"long key " * 9 + text[:300], "value", "PX", 10_000 + number]
    for count in (2, 100, 128, 129, 512, 513):
        yield ["SADD", f"integers:{count}", *range(0, count * 300, 300)]
        yield ["SADD", f"wide:{count}", *range(1 << 40, (1 << 40) + count)]
        yield ["SADD", f"names:{count}", *[f"member {number}" for number in range(count)]]
        yield ["HSET", f"fields:{count}", *[text for number in range(count) for text in (f"field {number}", number)]]
        yield ["RPUSH", f"elements:{count}", *range(count)]
        yield ["ZADD", f"scores:{count}", *[text for number in range(count) for text in (number / 2, f"member {number}")]]
        yield ["ZADD", f"equal:{count}", *[text for number in range(count) for text in (1, f"member {number}")]]
    for number in range(300):
        yield ["XADD", f"stream:{number % 7}", f"{number + 1}-1", "field", number, *["other", "text"][: number % 5 * 2]]
    yield ["XDEL", "stream:1", "2-1", "9-1"]


def make_filled_node(**settings: str) -> Harness:
    redis = Harness(settings={name.replace("_", "-"): value for name, value in settings.items()})
    for request in requests():
        redis.run(*request)
    if NATIVE:
        redis.node.databases[0].data.pack_all()
    return redis


def save_to_bytes(redis: Harness, options: SaveOptions) -> bytes:
    snapshot = IncrementalSnapshot(redis.node.databases, options)
    data = b""
    while not snapshot.finished:
        data += snapshot.step(100, 10_000)
    return data
