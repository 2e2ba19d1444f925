"""Redis 8.8 and Valkey 9.1 end listpack entries of three sizes with a backlen that is a byte shorter than other servers'."""

import pytest

from hashslot.node.binary import listpack
from hashslot.node.binary.errors import RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_string
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.persistence.payload import dump, restore
from tests.support.generators import rdb_samples as samples
from tests.support.harness import Harness
from tests.support.processes.servers import start
from tests.support.rdb_files import start_real

LENGTHS = [16_378, 2_097_146]


def shorten_backlens(packed, text):
    """Return the listpack `packed` with the short backlen after each `text`."""
    shortened = packed.replace(text + b"\x00\xff", text + b"\x7f")
    assert shortened != packed
    return len(shortened).to_bytes(4, "little") + shortened[4:]


@pytest.mark.parametrize("length", LENGTHS)
def test_listpack_is_read_with_either_backlen(length):
    items = [b"a", b"x" * length, b"0", b"x" * length]
    packed = listpack.encode(items)
    assert listpack.decode(packed) == listpack.decode(shorten_backlens(packed, items[1])) == items


@pytest.mark.parametrize("backlen", [b"\x7f\xfe", b"\x7e\xff", b"\xff\xff", b"\x00\xff", b"\x7f", b"\x00\x7f\xff"])
def test_any_other_backlen_is_refused(backlen):
    damaged = listpack.encode([b"x" * 16_378]).replace(b"x\x00\xff\xff", b"x" + backlen)
    with pytest.raises(RdbError, match="backlen"):
        listpack.decode(len(damaged).to_bytes(4, "little") + damaged[4:])


@pytest.mark.parametrize("length", LENGTHS)
@pytest.mark.parametrize("is_field", [False, True], ids=["value", "field"])
def test_stream_with_a_short_backlen_is_saved_with_the_long_one(length, is_field):
    text = b"x" * length
    redis = Harness(settings={"rdbcompression": "no", "stream-node-max-bytes": "0"})
    redis.run("XADD", "s", "1-1", *((text, "v") if is_field else ("f", text)))
    redis.run("XADD", "s", "1-2", "f", "v")
    payload = redis.query("DUMP", "s")
    cursor = RdbCursor(payload[2:])  # After the type and the number of nodes.
    _, node = cursor.read_string(), cursor.read_string()
    body = payload[:-10].replace(encode_string(node, False), encode_string(shorten_backlens(node, text), False))
    assert len(body) == len(payload) - 11

    redis.run("RESTORE", "copy", 0, samples.seal(body))

    assert redis.query("XRANGE", "copy", "-", "+") == redis.query("XRANGE", "s", "-", "+")
    assert redis.query("DUMP", "copy") == payload


@pytest.mark.real
@pytest.mark.parametrize("kind", ["redis8", "valkey"])
def test_values_of_real_servers_arrive_by_file_by_payload_and_by_replication(kind, tmp_path):
    limits = [option for name in ("hash", "set", "zset") for option in (f"--{name}-max-listpack-value", "3000000")]
    with start_real(kind, tmp_path, *limits, "--list-max-listpack-size", "-5", "--repl-diskless-sync-delay", "0") as real:
        reads = []
        for length in LENGTHS:
            text = b"x" * length
            for write, read in (
                (["XADD", "1-1", "f", text], ["XRANGE", "-", "+"]),
                (["XADD", "1-1", text, "v"], ["XRANGE", "-", "+"]),
                (["HSET", "f", text, "g", "v"], ["HGETALL"]),
                (["RPUSH", "a", text, "b"], ["LRANGE", 0, -1]),
                (["SADD", "a", text], ["SMEMBERS"]),
                (["ZADD", 1, text, 2, "b"], ["ZRANGE", 0, -1]),
            ):
                key = f"key:{len(reads)}"
                real.client.execute_command(write[0], key, *write[1:])
                reads.append([read[0], key, *read[1:]])
        real.client.save()

        def assert_same(ours):
            for read in reads:
                assert ours.client.execute_command(*read) == real.client.execute_command(*read), read[:2]

        with start("hashslot", tmp_path, in_place=True) as ours:
            assert_same(ours)
            for _, key, *_ in reads:
                payload = real.client.dump(key)
                ours.client.restore(key, 0, payload, replace=True)
                assert b"x\x7f\xff" not in dump(restore(payload), SaveOptions(compress=False))
            assert_same(ours)
            ours.client.flushall()
            ours.client.replicaof("127.0.0.1", real.port)
            ours.until_in_sync()
            assert_same(ours)
