"""The replica's handshake and payload transfer, without a dataset: any chunking, both formats, every refusal."""

import pytest

from hashslot.node.persistence.rdb import RdbWriter
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol import resp
from hashslot.node.replication import sync_session
from hashslot.node.replication.sync_session import HandshakeInfo, SyncSession

ID = "a" * 40
OTHER_ID = "b" * 40
MARK = b"m" * 40
STREAM = resp.encode_request([b"SELECT", b"0"]) + resp.encode_request([b"SET", b"k", b"v"])


def rdb() -> bytes:
    writer = RdbWriter()
    writer.write_header([(b"redis-ver", b"7.0.15")])
    writer.write_select(0)
    for number in range(5):
        writer.write_key(b"key:%d" % number, b"value", None)
    return writer.finish()


def length_prefixed_payload() -> bytes:
    return b"\n\n$%d\r\n%b" % (len(rdb()), rdb())


def eof_marked_payload() -> bytes:
    return b"\n$EOF:%b\r\n%b%b" % (MARK, rdb(), MARK)


def primary_replies(payload: bytes) -> list[bytes]:
    """Return what a primary sends, split where it waits for the replica."""
    return [
        b"+PONG\r\n",
        b"+OK\r\n+OK\r\n-ERR Unrecognized REPLCONF option: version\r\n",
        b"\n+FULLRESYNC %b 1000\r\n" % ID.encode() + payload + STREAM,
    ]


def summary(events: list[sync_session.SyncEvent]) -> tuple[list[bytes], list[bytes], bytes, list[str]]:
    """Return the keys loaded, the requests sent, the stream bytes, and the names of the other events."""
    keys, sent, stream, names = [], [], b"", []
    for event in events:
        match event:
            case sync_session.PayloadRecords(records):
                keys += [record.key for record in records if isinstance(record, KeyRecord)]
            case sync_session.SendToPrimary(data):
                sent.append(data)
            case sync_session.StreamData(data):
                stream += data
            case _:
                names.append(type(event).__name__)
    return keys, sent, stream, names


@pytest.mark.parametrize("payload", [length_prefixed_payload(), eof_marked_payload()], ids=["length", "mark"])
def test_any_split_gives_the_same_events(payload: bytes) -> None:
    replies = primary_replies(payload)
    total = sum(map(len, replies))
    for first in range(1, total):
        session = SyncSession(HandshakeInfo(port=7001))
        assert session.first_request() == resp.encode_request([b"PING"])
        events: list[sync_session.SyncEvent] = []
        passed = 0
        for chunk in replies:
            cut = min(max(first - passed, 0), len(chunk))
            for part in (chunk[:cut], chunk[cut:]):
                if part:
                    events += session.feed(part)
            passed += len(chunk)
        keys, sent, stream, names = summary(events)
        assert keys == [b"key:%d" % number for number in range(5)], first
        assert stream == STREAM, first
        assert names == ["FullResync", "PayloadComplete"], first
        assert len(sent) == 2, first
        assert sent[1] == resp.encode_request([b"PSYNC", b"?", b"-1"])


@pytest.mark.parametrize("payload", [length_prefixed_payload(), eof_marked_payload()], ids=["length", "mark"])
def test_input_can_arrive_byte_by_byte(payload: bytes) -> None:
    session = SyncSession(HandshakeInfo(port=7001))
    events: list[sync_session.SyncEvent] = []
    for chunk in primary_replies(payload):
        for index in range(len(chunk)):
            events += session.feed(chunk[index : index + 1])
    keys, _, stream, names = summary(events)
    assert len(keys) == 5
    assert stream == STREAM
    assert names == ["FullResync", "PayloadComplete"]


def test_handshake_sends_credentials_capabilities_and_position() -> None:
    session = SyncSession(
        HandshakeInfo(port=7001, ip="10.0.0.1", user="me", password="secret", version="7.2.0", replid=ID, offset=77)
    )
    (event,) = session.feed(b"-NOAUTH Authentication required.\r\n")
    assert isinstance(event, sync_session.SendToPrimary)
    assert event.data == b"".join(
        resp.encode_request([word.encode() for word in line.split()])
        for line in [
            "AUTH me secret",
            "REPLCONF listening-port 7001",
            "REPLCONF ip-address 10.0.0.1",
            "REPLCONF capa eof capa psync2 capa setslot capa hashslot capa restore-chunk",
            "REPLCONF version 7.2.0",
        ]
    )
    assert session.feed(b"+OK\r\n" * 4) == []
    assert session.feed(b"+OK\r\n") == [sync_session.SendToPrimary(resp.encode_request([b"PSYNC", ID.encode(), b"77"]))]
    assert session.feed(b"+CONTINUE " + OTHER_ID.encode() + b"\r\n*1\r\n") == [
        sync_session.PartialResync(OTHER_ID),
        sync_session.StreamData(b"*1\r\n"),
    ]


def session_awaiting_psync_reply(replid: str = "?", offset: int = -1) -> SyncSession:
    session = SyncSession(HandshakeInfo(port=7001, replid=replid, offset=offset))
    session.feed(b"+PONG\r\n")
    session.feed(b"+OK\r\n+OK\r\n+OK\r\n")
    return session


def failure(events: list[sync_session.SyncEvent]) -> str:
    assert isinstance(events[-1], sync_session.SyncFailed), events
    return events[-1].reason


def test_error_replies_from_the_primary_fail_the_session() -> None:
    session = SyncSession(HandshakeInfo(port=1, password="wrong"))
    assert "-LOADING" in failure(SyncSession(HandshakeInfo(port=1)).feed(b"-LOADING Redis is loading\r\n"))
    session.feed(b"+PONG\r\n")
    assert "WRONGPASS" in failure(session.feed(b"-WRONGPASS invalid username-password pair\r\n"))
    assert session.feed(b"+OK\r\n") == []
    assert "NOMASTERLINK" in failure(session_awaiting_psync_reply().feed(b"-NOMASTERLINK Can't SYNC\r\n"))
    assert "CONTINUE" in failure(session_awaiting_psync_reply().feed(b"+CONTINUE\r\n"))
    session = SyncSession(HandshakeInfo(port=1))
    session.feed(b"-NOAUTH Authentication required.\r\n")
    assert "masterauth" in failure(session.feed(b"-NOAUTH Authentication required.\r\n"))


def test_invalid_payload_fails_the_session() -> None:
    resync = b"+FULLRESYNC %b 0\r\n" % ID.encode()
    assert "no payload" in failure(session_awaiting_psync_reply().feed(resync + b"-ERR no disk\r\n"))
    assert "cannot be loaded" in failure(session_awaiting_psync_reply().feed(resync + b"$20\r\nNOTREDIS0011........"))
    damaged = bytearray(rdb())
    damaged[-12] ^= 1
    assert "cannot be loaded" in failure(
        session_awaiting_psync_reply().feed(resync + b"$%d\r\n" % len(damaged) + bytes(damaged))
    )
    short = rdb()[:-10]
    assert "cannot be loaded" in failure(session_awaiting_psync_reply().feed(resync + b"$%d\r\n" % len(short) + short))
    longer = rdb() + b"more"
    assert "longer" in failure(session_awaiting_psync_reply().feed(resync + b"$%d\r\n" % len(longer) + longer))
    wrong_mark = b"$EOF:" + MARK + b"\r\n" + rdb() + b"x" * 40
    assert "mark" in failure(session_awaiting_psync_reply().feed(resync + wrong_mark))


def test_overlong_line_fails_the_session() -> None:
    session = SyncSession(HandshakeInfo(port=1))
    assert "line is too long" in failure(session.feed(b"+" * 70_000))


def test_continue_without_a_replid_is_accepted() -> None:
    assert session_awaiting_psync_reply(ID, 5).feed(b"+CONTINUE\r\n") == [sync_session.PartialResync("")]


@pytest.mark.parametrize(
    ("reply", "is_primary"),
    [
        (b"$40\r\n%b\r\n" % ID.encode(), True),
        (b"$40\r\n%b\r\n" % OTHER_ID.encode(), False),
        (b"-ERR This instance has cluster support disabled\r\n", False),
    ],
)
def test_psync_is_sent_only_to_the_expected_cluster_node(reply: bytes, is_primary: bool) -> None:
    """Safety rule: A replica sends PSYNC only after CLUSTER MYID has returned its primary's ID
    (`node/replication/sync_session.py`). Otherwise it copies another shard's data from a reused address.
    """
    session = SyncSession(HandshakeInfo(port=7001, primary_id=ID))
    events = session.feed(b"+PONG\r\n")
    for byte in b"+OK\r\n" * 3 + reply:
        events += session.feed(bytes([byte]))
    _, (setup, *sent), _, names = summary(events)
    assert setup.endswith(resp.encode_request([b"CLUSTER", b"MYID"]))
    assert (sent, names) == (([resp.encode_request([b"PSYNC", b"?", b"-1"])], []) if is_primary else ([], ["SyncFailed"]))
