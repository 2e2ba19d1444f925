"""Inline requests are served natively, with the same bytes as in Python. HASHSLOT_FUZZ_SEED sets the random seed."""

from random import Random

import pytest

from hashslot.node.protocol.parser import INLINE_MAX, RequestParser
from hashslot.node.text.quoting import quote_bytes
from tests.node.native.engine_pair import REQUESTS, engine_pair
from tests.support.engines.connections import ServedNode, attach_replica
from tests.support.engines.random_scripts import generate_script
from tests.support.seeds import FUZZ_SEED

_PLAIN = [b"a", b"x", b"4", b"F", b"n", b"*", b"$", b"#", b"\xff", b" ", b" ", b"\t", b"\r"]
_ESCAPES = [b"\\", b"\\\\", b"\\x", b"\\x4", b"\\xfF", b'\\"', b"\\'", b"\\n", b"\\r", b"\\t", b"\\b", b"\\a"]
_IRREGULAR = [b'"', b"'", b"\0", b"\v", b"\f", b"\x16\x03", b"\n"]
_OTHER_LINES = [
    b"",
    b"  ",
    b"MULTI",
    b"EXEC",
    b"GET",
    b"nothing",
    b"BLPOP l 0",
    b"*1\r\n$4\r\nPING\r",
    b"CONFIG GET timeout",
]


def _generate_line(random: Random) -> bytes:
    if random.random() < 0.2:
        return random.choice(_OTHER_LINES) + b"\n"
    line = b"RPUSH l e"
    for _ in range(random.randrange(4)):
        quote = random.choice((b"", b'"', b"'"))
        parts = random.choices(_PLAIN + _ESCAPES if quote else _PLAIN, k=random.randrange(6))
        if random.random() < 0.03:
            parts.insert(random.randint(0, len(parts)), random.choice(_IRREGULAR))
        line += random.choice((b" ", b" ", b"\t p")) + quote + b"".join(parts) + quote
    return line + random.choice((b"\n", b"\r\n"))


def _exchange(served: ServedNode, chunks: list[bytes]) -> tuple[bytes, bool]:
    """Send `chunks` on a new connection. Return the replies, and whether the node has closed it."""
    client = served.connect()
    for chunk in filter(None, chunks):
        client.send(chunk)
    result = client.take(), client.ended
    client.close()
    served.run_pending()
    return result


def test_random_lines_give_the_same_replies_and_replication_stream() -> None:
    native = ServedNode(native=True)
    plain = ServedNode(native=False)
    replicas = []
    for served in (native, plain):
        served.node.replication.open_backlog()
        replicas.append(attach_replica(served))
    for case in range(REQUESTS // 30):
        random = Random(f"{FUZZ_SEED} inline {case}")
        data = b"RPUSH l 1 2 3 4 5 6 7 8\n" + b"".join(_generate_line(random) for _ in range(8))
        cut = random.randrange(len(data))
        chunks = [data[:cut], data[cut:], b"LPOP l 9999\n"]
        assert _exchange(native, chunks) == _exchange(plain, chunks), chunks
        assert replicas[0].take() == replicas[1].take(), chunks
    replicas[0].close()


def _rewrite_inline(data: bytes) -> bytes:
    """Return the requests in `data` as lines, unless they are incomplete or too long."""
    parser = RequestParser()
    requests = parser.feed(data) if data.startswith(b"*") and len(data) < INLINE_MAX // 4 else []
    if not requests or parser.error or parser.pending_bytes:
        return data
    return b"".join(b" ".join(arg if arg.isalnum() else quote_bytes(arg) for arg in args) + b"\r\n" for args in requests)


def test_all_commands_behave_alike_on_both_engines_when_sent_inline() -> None:
    with engine_pair() as both:
        for number in range(REQUESTS // 3000):
            script = [
                (name, client, list(map(_rewrite_inline, parts)) if name == "send" else parts)
                for name, client, parts in generate_script(f"{FUZZ_SEED} inline {number}")
            ]
            assert not both.is_failing(script), both.describe_failure(script)


_UNUSUAL_INPUT = {
    "too long": b"x" * (INLINE_MAX + 1),
    "longest": b"SET k ".ljust(INLINE_MAX - 1, b"v") + b"\nSTRLEN k\n",
    "more arguments than a batch holds": b"PING\nRPUSH l" + b" a" * 5000 + b"\nLLEN l\n",
    "more quoted text than a batch holds": b'APPEND k "%b"\n' % (b"v" * 9000) * 9,
    "TLS handshake": b"\x16\x03\x01",
    "HTTP": b"POST / HTTP/1.1\r\nSET k v\r\n",
    "backslash at the end": b'ECHO "a\\\n',
}


@pytest.mark.parametrize("name", _UNUSUAL_INPUT)
def test_unusual_input_is_treated_as_in_python(name: str) -> None:
    results = []
    for served in (ServedNode(native=False, front=True), ServedNode(native=False)):
        results.append((_exchange(served, [_UNUSUAL_INPUT[name]]), served.harness.run("DBSIZE")))
    assert results[0] == results[1]


def test_quotes_blank_lines_and_partial_lines_stay_on_the_fast_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(RequestParser, "feed")
    chunks = [b'SET k "{\\"a\\": 1}"\r\n\r\nAPPEND k ', b"'!'\nGET k\n"]
    assert _exchange(ServedNode(native=True), chunks) == (b'+OK\r\n:9\r\n$9\r\n{"a": 1}!\r\n', False)


def test_pipeline_returns_to_the_fast_path_after_python_has_begun_a_line() -> None:
    client = ServedNode(native=True).connect()
    client.send(b"INCR\vk\nINC")
    client.send(b"R k\nINCR k\nINCR k\nINC")
    assert client.take() == b":1\r\n:2\r\n:3\r\n:4\r\n"
    assert client.connection.client.commands == 2
    client.close()
