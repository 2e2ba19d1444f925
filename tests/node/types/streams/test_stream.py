"""The stream type: IDs, nodes, pending entries, and payloads that are whole, chunked, old or corrupted."""

import random
import runpy
from dataclasses import dataclass
from random import Random

import hiredis
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from hashslot.node.binary.errors import NeedMoreData, PayloadError, RdbError
from hashslot.node.binary.primitives import RdbCursor, encode_length, encode_string
from hashslot.node.commands.streams.common import parse_id_or_bound
from hashslot.node.kernels.streams import encode_head
from hashslot.node.persistence import payload
from hashslot.node.persistence.encodings import LOADERS
from hashslot.node.persistence.encodings.streams import load_node, save_chunked
from hashslot.node.persistence.options import SaveOptions
from hashslot.node.types.streams.groups import Consumer, ConsumerGroup
from hashslot.node.types.streams.ids import ID_MAX, format_id, parse_id
from hashslot.node.types.streams.pending_entries import (
    Delivery,
    DictPendingEntries,
    create_pending_entries,
    iter_pending_ids,
)
from hashslot.node.types.streams.radix import RadixNodeCounter
from hashslot.node.types.streams.stream import EntryRange, Stream, StreamNode
from tests.support.generators import rdb_samples as samples
from tests.support.harness import Harness
from tests.support.oracle.streams import stream_to_python
from tests.support.streams import get_test_stream
from tests.support.tools import ROOT


@dataclass
class StreamSettings:
    stream_node_max_entries: int = 100
    stream_node_max_bytes: int = 4096


def ms(number: int) -> int:
    return number << 64


def make_stream(count: int, limits: StreamSettings | None = None) -> Stream:
    """Return a stream with `count` single-field entries whose IDs start at 1-0."""
    stream = Stream()
    for number in range(1, count + 1):
        value = b"value %d" % number
        stream.append(ms(number), [b"field", value], limits or StreamSettings())
    return stream


def make_rich_stream() -> Stream:
    """Return a stream with several nodes, deleted entries, differing fields, and two groups with pending entries."""
    stream = make_stream(25, StreamSettings(stream_node_max_entries=10))
    stream.append(ms(26) + 5, [b"a", b"-1", b"b", b"x" * 70], StreamSettings())
    for number in (3, 4, 25):
        assert stream.delete(ms(number))
    group = stream.groups[b"g"] = ConsumerGroup(ms(9), 9)
    for name, active_ms in ((b"c", 5000), (b"never", -1)):
        group.consumers[name] = Consumer(name, 6000, active_ms)
    for number in (2, 3, 9):
        group.assign(ms(number), group.consumers[b"c"], 1_700_000_000_000 + number, number)
    stream.groups[b"empty"] = ConsumerGroup(0)
    return stream


def read_ids(found: EntryRange) -> list[int | None]:
    reader = hiredis.Reader()
    reader.feed(found.encode())
    entries = reader.gets()
    assert not reader.has_data()
    return [parse_id(text) for text, _ in entries]


def test_long_reply_is_not_changed_by_later_commands_of_its_transaction() -> None:
    redis = Harness(settings={"stream-node-max-entries": "3"})
    for number in range(1, 61):
        redis.run("XADD", "s", number, "f", number)
    expected = redis.wire("XRANGE", "s", "-", "+")
    for request in ("MULTI", "XRANGE s - +", "XDEL s 5 31", "XTRIM s MAXLEN 20", "XADD s 99 f v"):
        redis.run(*request.split())
    assert expected.startswith(b"*60\r\n") and redis.wire("EXEC").startswith(b"*4\r\n" + expected)


# IDs ------------------------------------------------------------------------------------------------------------------


@given(st.integers(0, ID_MAX))
def test_formatted_ids_parse_back(number: int) -> None:
    assert parse_id(format_id(number)) == number


@pytest.mark.parametrize(
    ("text", "number"),
    [
        (b"5", ms(5)),
        (b"5-7", ms(5) + 7),
        (b"0005-+7", ms(5) + 7),
        (b"5-\0-", None),
        (b"5\0-", ms(5)),
        (b"-5", None),
        (b"5--5", None),
        (b"5- -5", ms(5) + (1 << 64) - 5),
        (b"18446744073709551615-18446744073709551615", ID_MAX),
        (b"18446744073709551616", None),
        (b"5-", None),
        (b"", None),
        (b"5 ", None),
        (b"1" * 128, None),
        (b"-", None),
        (b"+", None),
    ],
)
def test_ids(text: bytes, number: int | None) -> None:
    assert parse_id(text) == number


def test_bounds() -> None:
    assert parse_id_or_bound(b"-") == 0
    assert parse_id_or_bound(b"+") == ID_MAX
    assert parse_id_or_bound(b"5", 9) == ms(5) + 9


# Entries --------------------------------------------------------------------------------------------------------------


_STEPS = ["add", "add", "add", "delete", "short", "old"]


@settings(max_examples=60, deadline=None)
@given(
    st.integers(1, 7),
    st.lists(st.tuples(st.sampled_from(_STEPS), st.integers(0, 40)), max_size=80),
    st.booleans(),
)
def test_stream_behaves_like_a_sorted_list(entries_max: int, steps: list[tuple[str, int]], whole: bool) -> None:
    """After any operations, reads match a plain list, and approximate trimming never removes too much."""
    limits = StreamSettings(stream_node_max_entries=entries_max)
    stream = Stream()
    model: list[int] = []
    for action, number in steps:
        if action == "add":
            at = stream.last_id + 1 + number * (1 << 63)
            stream.append(at, [b"f", b"%d" % number], limits)
            model.append(at)
        elif action == "delete" and model:
            gone = model.pop(number % len(model))
            assert stream.delete(gone)
            assert not stream.delete(gone)
            assert stream.max_deleted_id >= gone
        elif action == "short":
            removed = stream.trim_to_length(number, whole, 0)
            assert removed == max(0, len(model) - number) or whole
            del model[:removed]
            assert len(model) >= number or not removed
        elif action == "old" and model:
            lowest = model[number % len(model)]
            removed = stream.trim_before(lowest, whole, 0)
            assert removed == model.index(lowest) or whole
            del model[:removed]
            assert not model or model[0] <= lowest
        assert stream.length == len(model)
        assert stream.first_id == (model[0] if model else 0)
        assert stream.last_valid_id() == (model[-1] if model else 0)
    assert [number for number, _ in stream.entries()] == model
    for low, high, count in ((0, ID_MAX, 0), (0, ID_MAX, 3), (ms(5), ms(30), 0), (ms(5), ms(30), 2), (1, 0, 0)):
        wanted = [number for number in model if low <= number <= high]
        assert stream.list_ids(low, count) == [number for number in model if low <= number][: count or None]
        assert read_ids(stream.find_range(low, high, count, False)) == wanted[: count or None]
        assert read_ids(stream.find_range(low, high, count, True)) == wanted[::-1][: count or None]
    assert stream_to_python(stream.copy()) == stream_to_python(stream)
    assert all((number in stream) == (number in model) for number in range(0, ms(3), 1 << 62))


def test_a_trimmed_stream_does_not_grow() -> None:
    """With continuous XADD MAXLEN, the list slots of removed nodes are released."""
    stream = Stream()
    for number in range(1, 30_000):
        stream.append(ms(number), [b"f", b"v"], StreamSettings(stream_node_max_entries=5))
        stream.trim_to_length(50, False, 0)
    assert stream.node_count() <= 12
    assert len(stream._nodes) < 50


def test_a_sequence_below_that_of_the_first_entry() -> None:
    stream = Stream()
    for number in (ms(1) + (1 << 64) - 1, ms(2), ms(1 << 63) + 7):
        stream.append(number, [b"f", b"v"], StreamSettings())
    assert stream.list_ids(0, 0) == [ms(2) - 1, ms(2), ms(1 << 63) + 7]
    assert stream.node_count() == 1


# Groups ---------------------------------------------------------------------------------------------------------------


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(st.booleans(), st.integers(0, 200)), max_size=300))
@pytest.mark.parametrize("create", [DictPendingEntries, create_pending_entries])
def test_pending_entries_behave_like_a_sorted_dict(create, steps: list[tuple[bool, int]]) -> None:
    pending = create()
    model: dict[int, Delivery] = {}
    for adds, number in steps:
        if adds:
            model[number] = Delivery(b"c", number, 1)
            pending.add(number, model[number])
        elif number in model:
            del model[number]
            pending.discard(number)
        assert len(pending) == len(model)
        if model:
            assert (next(iter_pending_ids(pending)), pending.last_id()) == (min(model), max(model))
    for start in (0, 1, 50, 199, 201):
        assert list(iter_pending_ids(pending, start)) == sorted(number for number in model if number >= start)
    assert all(pending.find(number) == one for number, one in model.items())


@pytest.mark.parametrize("seed", range(20))
def test_bulk_operations_on_pending_entries_are_alike_on_both_engines(seed: int) -> None:
    def run(create) -> list[object]:
        random, results = Random(seed), []
        ids = [random.choice((0, 1, 1 << 40, (1 << 64) - 1)) << 64 | random.randrange(60) for _ in range(200)]
        group, owned = create(), create()
        for entry_id in ids[:150]:
            time_ms, count = random.choice((-(1 << 62), 0, 990, 1005)), random.choice((0, 64, 1 << 14, (1 << 63) - 1))
            results.append(group.add(entry_id, Delivery(random.choice((b"", b"c", b"other")), time_ms, count)))
            if random.random() < 0.3:
                owned.add(entry_id)
        for among in [group, owned] * 10:
            low, high, count = random.choice([0, *ids]), random.choice([ID_MAX, *ids]), random.randrange(-1, 40)
            results.append(group.encode_idle(among, low, high, count, 1000, random.choice((0, -3, 10, 11, 2000))))
            results.append(among.list_ids(low, max(0, count)))
        results += [group.select_absent(ids), b"".join(owned.snapshot_rdb_records())]
        before, records = b"".join(group.snapshot_rdb_records()), group.snapshot_rdb_records()
        group.add(group.last_id(), Delivery(group.find(group.last_id()).consumer_name, 7, 7))
        assert b"".join(records) == before
        group.discard_all(owned)
        return [*results, before, list(iter_pending_ids(group))]

    assert run(create_pending_entries) == run(DictPendingEntries)


def test_acknowledging_in_order_is_cheap() -> None:
    pending = DictPendingEntries()
    for number in range(10_000):
        pending.add(number, Delivery(b"c", 0, 1))
        if number >= 50:
            pending.discard(number - 50)
            assert next(iter_pending_ids(pending)) == number - 49
    assert len(pending._sorted_ids) < 200


def test_yielded_ids_may_be_removed_during_iteration() -> None:
    pending = create_pending_entries()
    for number in range(1000):
        pending.add(number, Delivery(b"c", 0, 1))
    seen = []
    for number in iter_pending_ids(pending):
        seen.append(number)
        pending.discard(number)
    assert seen == list(range(1000))
    assert len(pending) == 0


# Payloads -------------------------------------------------------------------------------------------------------------


STREAMS = {"empty": Stream(), "one": make_stream(1), "many": make_stream(250), "rich": make_rich_stream()}


@pytest.mark.parametrize("stream", STREAMS.values(), ids=STREAMS)
def test_payloads_round_trip(stream: Stream) -> None:
    again = payload.restore(payload.dump(stream))
    assert isinstance(again, Stream)
    assert stream_to_python(again) == stream_to_python(stream)
    chunks = b"".join(save_chunked(stream, SaveOptions(compress=False)))
    assert chunks == payload.dump(stream, SaveOptions(compress=False))[:-10]


def test_newest_rdb_type_is_used_only_when_needed() -> None:
    stream = make_rich_stream()
    assert payload.dump(stream)[0] == 21
    assert payload.dump(stream, SaveOptions(version=10))[0] == 19
    assert payload.dump(make_stream(5))[0] == 19
    kept, lost = payload.restore(payload.dump(stream)), payload.restore(payload.dump(stream, SaveOptions(version=10)))
    assert isinstance(kept, Stream) and isinstance(lost, Stream)
    assert [one.active_ms for one in kept.groups[b"g"].consumers.values()] == [5000, -1]
    assert [one.active_ms for one in lost.groups[b"g"].consumers.values()] == [6000, 6000]


def make_redis5_body() -> bytes:
    """Return the payload body of a stream with one group, as Redis 5 writes it (type 15)."""
    stream = make_stream(3)
    node = stream.nodes()[0]
    parts = [b"\x0f\x01", encode_string(node.first.to_bytes(16, "big"), False), encode_string(node.to_listpack(), False)]
    parts += [bytes((3, 9, 5)), b"\x01\x01g", bytes((3, 0)), b"\x01", ms(3).to_bytes(16, "big")]
    parts += [(77).to_bytes(8, "little"), b"\x02", b"\x01\x01c", (88).to_bytes(8, "little"), b"\x01"]
    return b"".join([*parts, ms(3).to_bytes(16, "big")])


def test_streams_of_redis_5() -> None:
    stream = payload.restore(samples.seal(make_redis5_body()))
    assert isinstance(stream, Stream)
    assert (stream.length, stream.entries_added, stream.first_id, stream.last_id) == (3, 3, ms(1), ms(9) + 5)
    group = stream.groups[b"g"]
    assert (group.last_id, group.entries_read) == (ms(3), -1)
    assert (group.consumers[b"c"].seen_ms, group.get_delivery(ms(3)).time_ms) == (88, 77)


def test_a_payload_that_arrives_byte_by_byte() -> None:
    body = payload.dump(make_rich_stream(), SaveOptions(compress=False))[:-10]
    loader = LOADERS[body[0]]
    assert loader is not None
    cursor = RdbCursor(body, 1)
    cursor.pos = cursor.mark = 1
    value = None
    while value is None:
        try:
            value = loader(cursor)
        except NeedMoreData:
            cursor.end += 1
            cursor.pos = cursor.mark
    assert isinstance(value, Stream)
    assert cursor.pos == len(body)
    assert stream_to_python(value) == stream_to_python(make_rich_stream())


BODIES = {
    "rich": payload.dump(make_rich_stream(), SaveOptions(compress=False))[:-10],
    "packed": payload.dump(make_stream(30))[:-10],
    "old": make_redis5_body(),
}


@pytest.mark.parametrize("name", BODIES)
def test_corrupted_payload_with_a_valid_checksum_is_rejected_or_usable(name: str) -> None:
    """A stream that is accepted can be read, saved, trimmed and deleted from."""
    body = BODIES[name]
    rng = random.Random(3)
    for cut in range(1, len(body), 3):
        with pytest.raises(PayloadError):
            payload.restore(samples.seal(body[:cut]))
    bad = 0
    for at in range(len(body)):
        for byte in {0, 0xFF, 0x81, body[at] ^ 1, *rng.choices(range(256), k=4)} - {body[at]}:
            try:
                value = payload.restore(samples.seal(body[:at] + bytes((byte,)) + body[at + 1 :], 11))
            except PayloadError:
                bad += 1
                continue
            assert isinstance(value, Stream) or at == 0
            if isinstance(value, Stream):
                exercise(value)
    assert bad > len(body)


def exercise(stream: Stream) -> None:
    """Run every operation that traverses `stream`."""
    again = payload.restore(payload.dump(stream))
    assert isinstance(again, Stream)
    assert stream_to_python(again) == stream_to_python(stream)
    numbers = [number for number, _ in stream.entries()]
    assert numbers == sorted(set(numbers))
    assert len(read_ids(stream.find_range(0, ID_MAX, 0, True))) == stream.length
    stream.count_radix_nodes()
    for number in numbers[::3]:
        assert stream.delete(number)
    stream.trim_to_length(len(numbers) // 3, False, 0)
    if stream.last_id < ID_MAX:
        stream.append(stream.last_id + 1, [b"field", b"v"], StreamSettings())
    stream.trim_to_length(0, False, 0)
    assert stream.length == 0


@pytest.mark.parametrize(
    "damaged",
    [
        b"",
        StreamNode(1, encode_head([b"f", b"v"]), bytearray(), bytearray()).to_listpack(),
        make_stream(3).nodes()[0].to_listpack()[:-1] + b"\x00",
        b"\x0c\x00\x00\x00\x02\x00\x01\x01\x81a\x02\xff",
        b"\x0b\x00\x00\x00\x02\x00\x01\x01\x00\x01\xff",
    ],
)
def test_malformed_listpacks_are_rejected(damaged: bytes) -> None:
    with pytest.raises((RdbError, IndexError)) as caught:
        load_node(1, damaged)
    assert caught.type is RdbError


def test_huge_declared_count_allocates_nothing() -> None:
    body = b"\x13\x00" + encode_length(0) + bytes(7) + encode_length((1 << 64) - 1)
    with pytest.raises(PayloadError):
        payload.restore(samples.seal(body))


# The radix tree ---------------------------------------------------------------------------------------------------------


def _count_radix_nodes(keys: list[int]) -> int:
    """Count the nodes of a radix tree over the 16-byte `keys` from scratch."""

    def below(texts: list[bytes], depth: int) -> int:
        """Count the branch at `depth` and the nodes below it."""
        found = 1
        for byte in sorted({text[depth] for text in texts}):
            same = [text for text in texts if text[depth] == byte]
            found += reach(same, depth + 1)
        return found

    def reach(texts: list[bytes], depth: int) -> int:
        if len(texts) == 1:
            return 1 + (depth < 16)
        end = depth
        while len({text[end] for text in texts}) == 1:
            end += 1
        return (end > depth) + below(texts, end)

    return reach([key.to_bytes(16, "big") for key in keys], 0) if keys else 1


def test_radix_node_count_matches_a_full_tree() -> None:
    source = random.Random(8)
    for _ in range(300):
        parts = [0, 1, 2, 255, 256, 65536, 1 << 40, source.getrandbits(20)]
        keys = sorted({source.choice(parts) << 64 | source.choice(parts) for _ in range(source.randrange(14))})
        assert len(RadixNodeCounter(keys)) == _count_radix_nodes(keys), keys


def test_radix_node_count_follows_additions_and_removals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hashslot.node.types.streams.stream._RADIX_TRACKED_FROM", 3)
    source = random.Random(9)
    limits = StreamSettings(stream_node_max_entries=2)
    stream = Stream()
    given: list[int] = []
    for _ in range(1500):
        action = source.random()
        if action < 0.6:
            last = stream.last_id
            number = last + source.choice([1, 1, 300, 1 << 64, 7 << 64, 1000 << 64])
            stream.append(number, [b"f", b"v"], limits)
            given.append(number)
        elif action < 0.9 and given:
            stream.delete(source.choice(given))
        else:
            stream.trim_to_length(stream.length * source.choice([99, 95, 50]) // 100, source.random() < 0.5, 0)
        assert stream.count_radix_nodes() == _count_radix_nodes([node.first for node in stream.nodes()])


def test_trimming_one_by_one_passes_each_entry_once(monkeypatch: pytest.MonkeyPatch) -> None:
    source = runpy.run_path(str(ROOT / "node/types/streams/stream.py"))  # A compiled class cannot be patched.
    stream = source["Stream"]()
    checks = 0
    is_deleted = source["StreamNode"].is_deleted

    def counted(node: StreamNode, index: int) -> bool:
        nonlocal checks
        checks += 1
        return is_deleted(node, index)

    monkeypatch.setattr(source["StreamNode"], "is_deleted", counted)
    for number in range(1, 5001):
        stream.append(number << 64, [b"f", b"v"], StreamSettings())
        stream.trim_to_length(1000, False, 0)
    assert (stream.length, stream.first_id) == (1000, 4001 << 64)
    assert checks < 3 * 5000


@pytest.mark.parametrize(("changed", "kept"), [("s", "copy"), ("copy", "s")])
def test_stream_and_its_copy_change_independently(changed: str, kept: str) -> None:
    redis = Harness(settings={"stream-node-max-entries": "3"})
    for ms in range(1, 900):
        redis.run("XADD", "s", ms, "f", "v")
    redis.run("XGROUP", "CREATE", "s", "g", 0)
    redis.run("XREADGROUP", "GROUP", "g", "c", "COUNT", 5, "STREAMS", "s", ">")
    before = redis.wire("XINFO", "STREAM", "s", "FULL", "COUNT", 0)
    redis.run("COPY", "s", "copy")
    for request in ("XADD {} * f v", "XDEL {} 500", "XTRIM {} MAXLEN 801", "XACK {} g 2"):
        assert redis.run(*request.format(changed).split())
    redis.run("RESTORE", "restored", 0, redis.run("DUMP", kept))
    for key in (kept, "restored"):
        assert redis.wire("XINFO", "STREAM", key, "FULL", "COUNT", 0) == before


def test_radix_node_count_follows_xadd_with_maxlen() -> None:
    source = random.Random(10)
    redis = Harness(settings={"stream-node-max-entries": "1"})
    for number in range(900):
        redis.run("XADD", "s", "MAXLEN", 0 if number == 800 else source.randrange(290, 300), "*", "f", "v")
        redis.advance(source.choice((0, 1, 300)))
        if number % 20 == 0:
            stream = get_test_stream(redis)
            assert stream.count_radix_nodes() == len(RadixNodeCounter([node.first for node in stream.nodes()]))
