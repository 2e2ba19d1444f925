"""The request parser on complete, fragmented, pipelined and hostile input. `test_real_servers.py` compares with Redis."""

import time
from collections.abc import Iterable
from itertools import pairwise

import pytest
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from hashslot.node.protocol.parser import (
    ARGUMENTS_MAX,
    INLINE_MAX,
    UNAUTHENTICATED_ARGUMENTS_MAX,
    UNAUTHENTICATED_BULK_MAX,
    RequestParser,
)
from hashslot.node.protocol.resp import encode_request
from hashslot.node.text.quoting import split_arguments
from tests.support.generators.raw_requests import BAD, TYPE_BYTE_WITHOUT_CRLF, WHOLE

Outcome = tuple[list[list[bytes]], str]
"""The parsed requests, and the error that followed them ("" for none)."""


def parse_chunks(chunks: Iterable[bytes], parser: RequestParser | None = None) -> Outcome:
    """Feed `chunks` to a parser as a connection does, and return the outcome."""
    parser = parser or RequestParser()
    requests: list[list[bytes]] = []
    for chunk in chunks:
        requests += parser.feed(chunk)
        if parser.error is not None:
            break
    return requests, parser.error.text if parser.error else ""


def split_in_two(data: bytes) -> Iterable[list[bytes]]:
    """Yield `data` split in two at every possible position."""
    return ([data[:at], data[at:]] for at in range(1, len(data)))


def split_into_bytes(data: bytes) -> list[bytes]:
    return [data[at : at + 1] for at in range(len(data))]


@pytest.mark.parametrize("name", WHOLE)
def test_valid_requests_parse_the_same_at_any_split(name: str) -> None:
    data, expected = WHOLE[name]
    assert parse_chunks([data]) == (expected, "")
    assert parse_chunks(split_into_bytes(data)) == (expected, "")
    for chunks in split_in_two(data):
        assert parse_chunks(chunks) == (expected, ""), chunks


@pytest.mark.parametrize("name", WHOLE)
def test_parser_buffers_nothing_between_requests(name: str) -> None:
    data, expected = WHOLE[name]
    parser = RequestParser()
    for _ in range(3):
        assert parser.feed(data) == expected
        assert parser.pending_bytes == 0


@pytest.mark.parametrize(
    "half", [b"*2\r\n", b"*3\r\n", b"*2\r\n$4\r\nECHO\r\n", b"$0\r\n", b"$0\r\n\r\n*2\r\n", b"*1\r\n$0\r\n", b"$3\r\n"]
)
def test_partial_request_after_an_empty_bulk_string_does_not_leak_to_another_client(half: bytes) -> None:
    assert RequestParser().feed(encode_request([b"PING"]) + b"$0\r\n\r\n" + half)[:2] == [[b"PING"], [b"$0"]]
    assert RequestParser().feed(encode_request([b"ECHO", b"a"]) * 2) == [[b"ECHO", b"a"]] * 2


def test_requests_parse_the_same_at_any_two_splits() -> None:
    data = encode_request([b"SET", b"k", b"\r\n*1\r\n$4\r\n"]) + b"ECHO 'a b'\r\n*0\r\n" + encode_request([b"GET", b""])
    expected = ([[b"SET", b"k", b"\r\n*1\r\n$4\r\n"], [b"ECHO", b"a b"], [b"GET", b""]], "")
    for first in range(1, len(data) - 1):
        for second in range(first + 1, len(data)):
            assert parse_chunks([data[:first], data[first:second], data[second:]]) == expected


@pytest.mark.parametrize("name", BAD)
def test_invalid_requests_give_the_same_error_at_any_split(name: str) -> None:
    data, good, words = BAD[name]
    expected = ([[b"PING"]] * good, "ERR Protocol error: " + words)
    assert parse_chunks([data]) == expected
    assert parse_chunks([data + encode_request([b"SET", b"never", b"read"])]) == expected
    assert parse_chunks(split_into_bytes(data)) == expected
    for chunks in split_in_two(data):
        assert parse_chunks(chunks) == expected, chunks


def test_nothing_is_read_after_an_error() -> None:
    parser = RequestParser()
    assert parser.feed(b"*x\r\n") == []
    assert parser.feed(encode_request([b"PING"])) == []
    assert parser.error is not None and parser.pending_bytes == 0


@pytest.mark.parametrize("sign", ["~", ">", "%", "|"])
def test_resp3_aggregate_headers_are_parsed_as_inline_requests(sign: str) -> None:
    data = encode_request([b"PING"]) + sign.encode() + b"1\r\n" + encode_request([b"PING"])
    expected = ([[b"PING"], [sign.encode() + b"1"], [b"PING"]], "")
    assert parse_chunks([data]) == expected
    for chunks in split_in_two(data):
        assert parse_chunks(chunks) == expected


@pytest.mark.parametrize("head", [b"*", b"*1\r\n*", b"*1\r\n>", b"*1\r\n~", b"*1\r\n%", b"*1\r\n|", b"*1\r\n$1\r\naxy>"])
@pytest.mark.parametrize("count", [2_000_000_000, 2**31, 2**32 - 1, 2**40, 2**63 - 1])
def test_header_announcing_billions_of_elements_allocates_nothing(head: bytes, count: int) -> None:
    began = time.process_time()
    for data in (head + b"%d\r\n" % count, encode_request([b"PING"]) + head + b"%d\r\n" % count):
        parser = RequestParser()
        parser.feed(data)
        assert parser.error is not None or head.endswith(b">")
    # Allocating and freeing two billion elements would take seconds.
    assert time.process_time() - began < 0.5


def test_maximum_argument_count_is_accepted_without_preallocation() -> None:
    parser = RequestParser()
    assert parser.feed(b"*%d\r\n" % ARGUMENTS_MAX) == []
    assert parser.error is None
    arguments = b"$1\r\na\r\n" * (ARGUMENTS_MAX // 16)
    requests: list[list[bytes]] = []
    for _ in range(16):
        assert not requests
        requests = parser.feed(arguments)
    assert len(requests) == 1 and len(requests[0]) == ARGUMENTS_MAX
    assert parser.pending_bytes == 0


def test_bulk_max_limits_argument_length() -> None:
    parser = RequestParser(bulk_max=1024 * 1024)
    value = b"v" * (1024 * 1024)
    data = encode_request([b"ECHO", value])
    assert parse_chunks([data[:70_000], data[70_000:]], parser) == ([[b"ECHO", value]], "")
    assert parse_chunks([b"*1\r\n$1048577\r\n"], parser) == ([], "ERR Protocol error: invalid bulk length")


def test_large_value_is_assembled_from_many_chunks() -> None:
    value = bytes(range(256)) * 8192
    data = encode_request([b"SET", b"k", value]) + encode_request([b"PING"])
    parser = RequestParser()
    chunks = [data[at : at + 65_536] for at in range(0, len(data), 65_536)]
    assert parse_chunks(chunks, parser) == ([[b"SET", b"k", value], [b"PING"]], "")
    assert parser.pending_bytes == 0


def test_pending_bytes_track_the_buffered_input() -> None:
    parser = RequestParser()
    parser.feed(b"*2\r\n$4\r\nECHO\r\n$100000\r\n")
    assert 0 < parser.pending_bytes < 100
    parser.feed(b"x" * 50_000)
    assert 50_000 <= parser.pending_bytes < 50_200
    parser.feed(b"x" * 50_000 + b"\r\n")
    assert parser.pending_bytes == 0


@pytest.mark.parametrize(
    ("start", "words"),
    [
        (b"*", "too big mbulk count string"),
        (b"*1\r\n$", "too big bulk count string"),
        (b"P", "too big inline request"),
    ],
)
def test_unterminated_line_over_the_limit_is_an_error(start: bytes, words: str) -> None:
    parser = RequestParser()
    filler = b"1" * (INLINE_MAX - 1)
    parser.feed(start + filler)
    assert parser.error is None
    parser.feed(b"1" * 2)
    assert parser.error is not None and parser.error.text == f"ERR Protocol error: {words}"


# Before authentication ----------------------------------------------------------------------------------------------


def create_limited_parser() -> RequestParser:
    return RequestParser(limited=True)


def test_unauthenticated_requests_are_returned_one_at_a_time() -> None:
    parser = create_limited_parser()
    data = encode_request([b"AUTH", b"x"]) + encode_request([b"PING"]) + b"ECHO hi\r\n"
    assert parser.feed(data) == [[b"AUTH", b"x"]]
    assert parser.has_more
    assert parser.feed(b"") == [[b"PING"]]
    assert parser.has_more
    assert parser.feed(b"") == [[b"ECHO", b"hi"]]
    assert not parser.has_more
    assert parser.pending_bytes == 0


def test_limits_are_lifted_after_authentication() -> None:
    parser = create_limited_parser()
    big = encode_request([b"ECHO", b"v" * (UNAUTHENTICATED_BULK_MAX + 1)])
    many = encode_request([b"DEL", *[b"k"] * UNAUTHENTICATED_ARGUMENTS_MAX])
    assert parser.feed(encode_request([b"AUTH", b"x"]) + big + many) == [[b"AUTH", b"x"]]
    parser.limited = False
    requests = parser.feed(b"")
    assert [words[0] for words in requests] == [b"ECHO", b"DEL"]
    assert not parser.has_more and parser.error is None


def test_unauthenticated_partial_request_is_completed_by_a_later_chunk() -> None:
    parser = create_limited_parser()
    assert parser.feed(encode_request([b"PING"]) + b"*1\r\n$4\r\nPI") == [[b"PING"]]
    assert parser.feed(b"") == []
    assert not parser.has_more
    assert parser.feed(b"NG\r\n") == [[b"PING"]]


def test_unauthenticated_empty_requests_are_skipped() -> None:
    parser = create_limited_parser()
    assert parser.feed(b"\r\n*0\r\n" + encode_request([b"PING"])) == [[b"PING"]]


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"*%d\r\n" % (UNAUTHENTICATED_ARGUMENTS_MAX + 1), "unauthenticated multibulk length"),
        (b"*1\r\n$%d\r\n" % (UNAUTHENTICATED_BULK_MAX + 1), "unauthenticated bulk length"),
        (b"*%d\r\n" % (ARGUMENTS_MAX + 1), "invalid multibulk length"),
        (b"*1\r\n$536870913\r\n", "invalid bulk length"),
    ],
)
def test_unauthenticated_request_over_the_limits_is_an_error(data: bytes, words: str) -> None:
    for chunks in ([data], split_into_bytes(data)):
        assert parse_chunks(chunks, create_limited_parser()) == ([], f"ERR Protocol error: {words}")


def test_unauthenticated_request_at_the_limits_is_accepted() -> None:
    most = [b"v" * UNAUTHENTICATED_BULK_MAX] * UNAUTHENTICATED_ARGUMENTS_MAX
    assert parse_chunks([encode_request(most)], create_limited_parser()) == ([most], "")


def test_unauthenticated_error_is_reported_after_earlier_requests() -> None:
    parser = create_limited_parser()
    assert parser.feed(encode_request([b"PING"]) + b"*x\r\n") == [[b"PING"]]
    assert parser.error is None
    assert parser.feed(b"") == []
    assert parser.error is not None


# Generated input ------------------------------------------------------------------------------------------------------

_arguments = st.one_of(
    st.binary(max_size=12),
    st.sampled_from([b"\r\n", b"\r\n*1\r\n", b"*3\r\n$3\r\nSET\r\n", b"+\r\n", b"\r\n+", b"\r\n~1", b"(1\r\n", b"$-1\r\n"]),
    st.binary(min_size=60, max_size=300),
)
_bare = st.text(alphabet="abcXYZ019_:{}~(=+*$>%|-", min_size=1, max_size=8).filter(lambda word: word[0] != "*")
_pieces: st.SearchStrategy[tuple[bytes, list[list[bytes]]]] = st.one_of(
    st.lists(_arguments, min_size=1, max_size=5).map(lambda words: (encode_request(words), [words])),
    st.lists(_bare, min_size=1, max_size=4).map(
        lambda words: (" ".join(words).encode() + b"\r\n", [[word.encode() for word in words]])
    ),
    st.sampled_from([(b"\r\n", []), (b"*0\r\n", []), (b"*-1\r\n", [])]),
)


@settings(max_examples=300, deadline=None)
@given(pieces=st.lists(_pieces, min_size=1, max_size=8), cuts=st.lists(st.floats(0, 1), max_size=6))
def test_random_requests_parse_the_same_at_random_splits(
    pieces: list[tuple[bytes, list[list[bytes]]]], cuts: list[float]
) -> None:
    data = b"".join(piece for piece, _ in pieces)
    expected = [words for _, requests in pieces for words in requests]
    positions = sorted({int(cut * len(data)) for cut in cuts} | {0, len(data)})
    chunks = [data[start:end] for start, end in pairwise(positions)]
    parser = RequestParser()
    assert parse_chunks(chunks, parser) == (expected, "")
    assert parser.pending_bytes == 0


@settings(max_examples=300, deadline=None)
@given(data=st.binary(max_size=60), cuts=st.lists(st.integers(0, 60), max_size=4))
def test_random_bytes_mean_the_same_however_they_are_cut(data: bytes, cuts: list[int]) -> None:
    positions = sorted({min(cut, len(data)) for cut in cuts} | {0, len(data)})
    chunks = [data[start:end] for start, end in pairwise(positions)]
    assert parse_chunks(chunks) == parse_chunks(split_into_bytes(data))


_SEEDS = [data for data, _ in WHOLE.values()] + [data for data, _, _ in BAD.values()]


@settings(max_examples=500, deadline=None)
@given(
    parts=st.lists(st.sampled_from(_SEEDS), min_size=1, max_size=3),
    changes=st.lists(st.tuples(st.floats(0, 1), st.sampled_from(list(b"*$+:-~>%|(=#,_\r\n 019a"))), max_size=3),
)
@example([b"*1\r\n$x\r\n"], [(0.625, ord("0"))])  # An empty last argument whose CRLF has not arrived yet.
def test_damaged_requests_mean_the_same_however_they_are_cut(parts: list[bytes], changes: list[tuple[float, int]]) -> None:
    data = bytearray(b"".join(parts))
    for position, byte in changes:
        data[min(int(position * len(data)), len(data) - 1)] = byte
    assume(not TYPE_BYTE_WITHOUT_CRLF.search(data))
    assert parse_chunks([bytes(data)]) == parse_chunks(split_into_bytes(bytes(data)))


# Arguments of inline requests -----------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"", []),
        (b"a  b\tc", [b"a", b"b", b"c"]),
        (b'""', [b""]),
        (b"''", [b""]),
        (b'a"b"', [b"ab"]),
        (b'"\\x00\\xff\\xZZ"', [b"\x00\xffxZZ"]),
        (b'"\\a\\b\\r\\\\"', [b"\x07\x08\r\\"]),
        (b"'\\n\\''", [b"\\n'"]),
        (b'"a', None),
        (b"'a", None),
        (b'"a"b', None),
        (b"'a'b", None),
        (b'"\\', None),
        (b"\xff\xfe", [b"\xff\xfe"]),
        (b"  \t ", []),
        (b'"a b" c', [b"a b", b"c"]),
        (b'"\\x41\\xzz\\n\\q"', [b"Axzz\nq"]),
        (b'"" x', [b"", b"x"]),
        (b"a\\b", [b"a\\b"]),
    ],
)
def test_inline_line_is_split_into_arguments(line: bytes, words: list[bytes] | None) -> None:
    assert split_arguments(line) == words


@pytest.mark.parametrize("sign", [b"+", b"=", b"~"])
def test_lone_type_characters_stay_on_the_hiredis_path(monkeypatch: pytest.MonkeyPatch, sign: bytes) -> None:
    """XADD MAXLEN ~ and XRANGE - + must be as fast as other requests."""
    chunk = encode_request([b"XADD", b"k" * 300, b"MAXLEN", sign, sign, b"*"]) * 2
    monkeypatch.setattr(RequestParser, "_parse_partial_chunk", None)
    assert RequestParser().feed(chunk) == [[b"XADD", b"k" * 300, b"MAXLEN", sign, sign, b"*"]] * 2
