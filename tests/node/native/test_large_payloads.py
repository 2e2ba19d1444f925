"""The native code for the nodes of lists and streams reads and writes what Python does, also after damage.

HASHSLOT_FUZZ_SEED sets the random seed, and HASHSLOT_ENGINE_REQUESTS the amount of input.
"""

from random import Random

import pytest

from hashslot.node.binary import crc64, lzf
from hashslot.node.binary.errors import RdbError
from hashslot.node.protocol.resp import encode_request
from tests.node.native.engine_pair import REQUESTS, engine_pair
from tests.support.harness import Harness
from tests.support.seeds import seeded_random

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")

_INTEGERS = [b"%d" % (sign * 2**bits + step) for bits in (0, 7, 12, 15, 23, 31, 63) for sign in (1, -1) for step in (-1, 0)]
_ELEMENTS = [*_INTEGERS, b"007", b"a\0b", b"\xff", *[b"e" * size for size in (0, 1, 7, 8, 17, 63, 64, 126)]]
_USES = (
    "DUMP k",
    "COPY k c REPLACE",
    "LRANGE k 0 -1",
    "LPUSH k a",
    "RPOP k 9",
    "XINFO STREAM k FULL COUNT 0",
    "XADD k * f v",
    "XTRIM k MAXLEN 9",
    "DUMP k",
    "DUMP c",
)


def _dump_random_value(random: Random, redis: Harness) -> bytes:
    """Return the payload of a list or stream of several nodes."""
    redis.run("DEL", "k")
    redis.run("CONFIG", "SET", "rdbcompression", random.choice(("yes", "no", "no")))
    if random.random() < 0.5:
        redis.run("RPUSH", "k", *random.choices(_ELEMENTS, k=30))
        return redis.run("DUMP", "k")
    for ms in range(20):
        fields = random.choice((["f"], ["f"], ["f", 7]))
        entry_id = f"{9**ms}-{random.choice((0, 200, 2**64 - 1))}"
        redis.run("XADD", "k", entry_id, *[part for field in fields for part in (field, random.choice(_ELEMENTS))])
        if random.random() < 0.2:
            redis.run("XDEL", "k", entry_id)
    return redis.run("DUMP", "k")


def _damage(random: Random, data: bytes) -> bytes:
    damaged = bytearray(data)
    for _ in range(random.choice((0, 1, 1, 2))):
        index = random.randrange(1, len(data))
        damaged[index] = random.choice((0, 1, 0xE0, 0xF0, 0xF4, 0xFF, data[index] ^ 1 << random.randrange(8)))
    return bytes(damaged)


def test_damaged_lists_and_streams_are_restored_alike_by_both_engines() -> None:
    random = seeded_random("nodes")
    redis = Harness(settings={"list-max-listpack-size": "4", "stream-node-max-entries": "4"})
    uses = [encode_request(use.encode().split()) for use in _USES]
    with engine_pair() as both:
        for _ in range(REQUESTS // 1500):
            payload = _dump_random_value(random, redis)
            script = [("standalone", 1 << 20, [])]
            for _ in range(40):
                data = _damage(random, payload[:-8])
                restore = [b"RESTORE", b"k", b"0", data + crc64.crc64(data).to_bytes(8, "little"), b"REPLACE"]
                script.append(("send", 0, [encode_request(restore), *uses]))
            script.append(("end", 0, []))
            assert not both.is_failing(script), both.describe_failure(script)


def test_damaged_lzf_data_expands_as_in_python() -> None:
    random = seeded_random("lzf")
    for _ in range(REQUESTS // 10):
        text = b"abc" + b"".join(random.choice(_ELEMENTS) * random.randint(1, 3) for _ in range(random.randrange(12)))
        packed = core.lzf_compress(text, 2 * len(text) + 8)
        assert lzf.decompress_python(packed, len(text)) == text
        damaged = _damage(random, packed)
        try:
            expected = lzf.decompress_python(damaged, len(text))
        except RdbError:
            expected = None
        assert core.lzf_decompress(damaged, len(text)) == expected, damaged


def test_checksum_is_that_of_python_for_every_length() -> None:
    random = seeded_random("crc")
    compute = crc64._make_table_function()
    for size in (*range(200), 10_000):
        data = random.randbytes(size)
        previous = random.getrandbits(64)
        assert core.crc64(data, previous) == compute(data, previous)


@pytest.mark.parametrize("count", [0, 1, 1024, 1025, 16_384, 16_400])
def test_copied_table_can_grow_and_shrink(count: int) -> None:
    fields = {b"%d" % number: b"v" for number in range(count)}
    table = core.FieldTable(fields).copy()
    assert dict(table.items()) == fields
    table[b"new"] = b"v"
    for field in fields:
        del table[field]
    assert list(table) == [b"new"]
