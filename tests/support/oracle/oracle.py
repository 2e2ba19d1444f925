"""The test oracle: send the same commands to a real server and to an in-process node, and require equal results.

    def test_append(oracle):
        oracle.check("APPEND", "k", "1")
        oracle.check("OBJECT", "ENCODING", "k")
        oracle.check_same_state()

An `Oracle` compares with one server over one protocol. The `oracle` fixture runs each test four times: RESP2 and RESP3,
against redis-server 7.0 and valkey-server 9.1. Our reference is Redis 7.2. Where one of those servers differs from it,
the test declares a `KnownDifference`, which fails if the difference disappears. Commands added after Redis 7.2 are
compared with redis-server 8.8.
"""

import os
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from hashslot.node.persistence import payload
from hashslot.node.persistence.options import EncodingLimits, SaveOptions
from hashslot.node.protocol import resp
from hashslot.node.types import get_encoding, get_type_name
from hashslot.node.types.array import INDEX_MAX, Array
from hashslot.node.types.hash import Hash
from hashslot.node.types.list import List
from hashslot.node.types.set import Set
from hashslot.node.types.streams.stream import Stream as StreamValue
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.zset import ZSet
from tests.support.harness import Harness, encode_argument
from tests.support.oracle.replies import RawConnection, ReplyTree, parse_single_reply, sort_reply, sort_reply_pairs
from tests.support.oracle.streams import drop_redis_8_changes, has_same_payload, stream_to_python
from tests.support.processes.servers import ServerProcess, start
from tests.support.seeds import ORACLE_SEED

EXAMPLES = int(os.environ.get("HASHSLOT_ORACLE_EXAMPLES", "40"))
"""The number of generated sequences per test and server. Set the environment variable for longer runs."""

SEED = ORACLE_SEED
"""The seed of generated sequences. pytest prints it; set the environment variable to repeat a run."""

TOLERANCE_MS = 1500
_FOOTER = 10


@dataclass(frozen=True)
class KnownDifference:
    """Declares that `server` ("redis" 7.0 or "valkey" 9.1) does not reply as Redis 7.2 does, and the `reason`.

    `ours` is Redis 7.2's reply as RESP2 bytes, for cases in which the other server does not confirm it either.
    """

    server: str
    reason: str
    ours: bytes | None = None


class Oracle:
    """Compares an in-process node with one real server over one protocol. Both start empty."""

    def __init__(self, server: ServerProcess, connection: RawConnection, protocol: int) -> None:
        self.server = server
        self.kind = server.kind
        self.protocol = protocol
        self._connection = connection
        self.history: list[str] = []
        self._before: dict[bytes, bytes] = {}
        self.reset()

    def reset(self, **settings: str) -> None:
        """Empty both sides and apply `settings` (with underscores for dashes) to both. Other settings get their defaults."""
        self.settings = {name.replace("_", "-"): value for name, value in settings.items()}
        self.restore_server()
        for name, value in self.settings.items():
            reply = self._call_real(b"CONFIG", b"GET", encode_argument(name)).value
            self._before[encode_argument(name)] = (reply[0][1] if self.protocol == 3 else reply[1]).value
            assert self._call_real(b"CONFIG", b"SET", encode_argument(name), encode_argument(value)).kind == "+", (
                f"{name} {value}"
            )
        self.ours = Harness(settings=self.settings)
        self.history.clear()

    def restore_server(self) -> None:
        """Flush the real server and restore the settings that `reset` changed."""
        self._call_real(b"FLUSHALL")
        for name, value in self._before.items():
            self._call_real(b"CONFIG", b"SET", name, value)
        self._before.clear()

    def _call_real(self, *args: bytes) -> ReplyTree:
        return self._connection.call(*args)

    # Replies ------------------------------------------------------------------------------------------------------

    def send_to_both(self, *args: object) -> tuple[ReplyTree, ReplyTree]:
        """Send a request to both sides and return (their reply, our reply) without comparing them."""
        request = [encode_argument(arg) for arg in args]
        self.history.append(_format_request(request))
        theirs = self._call_real(*request)
        self.ours.node.set_time(time.time_ns() // 1_000_000)
        ours = parse_single_reply(self.ours.wire(*request, protocol=self.protocol))
        return theirs, ours

    def check(
        self,
        *args: object,
        known_difference: KnownDifference | None = None,
        normalize: Callable[[ReplyTree], ReplyTree] | None = None,
        tolerance: int = 0,
    ) -> ReplyTree:
        """Send a request to both sides, assert that the replies are equal, and return ours.

        Args:
            known_difference: if it names this server, assert instead that the replies differ.
            normalize: applied to both replies first, such as `sort_reply` for a reply without a defined order.
            tolerance: how much integer replies may differ, for replies that depend on the time.
        """
        theirs, ours = self.send_to_both(*args)
        if known_difference is not None and known_difference.server == self.kind:
            assert theirs != ours, (
                f"the known difference is gone: {known_difference.reason}{self.format_failure(theirs, ours)}"
            )
            if known_difference.ours is not None:
                assert parse_single_reply(known_difference.ours) == ours, (
                    f"differs from Redis 7.2{self.format_failure(theirs, ours)}"
                )
            return ours
        theirs, ours = self.drop_xinfo_differences(args, theirs), self.drop_xinfo_differences(args, ours)
        if normalize is not None:
            theirs, ours = normalize(theirs), normalize(ours)
        if tolerance and theirs.kind == ours.kind == ":":
            assert abs(int(theirs.value) - int(ours.value)) <= tolerance, self.format_failure(theirs, ours)
        else:
            assert theirs == ours, self.format_failure(theirs, ours)
        return ours

    def drop_xinfo_differences(self, request: Sequence[object], reply: ReplyTree) -> ReplyTree:
        """Return `reply`, without the parts in which this server differs from Redis 8.8 if `request` is an XINFO.

        `request` must be the last one that was sent.
        """
        if self.kind == "redis8" or len(request) < 3 or encode_argument(request[0]).upper() != b"XINFO":
            return reply
        key = encode_argument(request[2])
        return drop_redis_8_changes(reply, self.ours.client.database.get_mapping(key).get(key))

    def check_table(self, table: str, known_differences: dict[str, KnownDifference] | None = None) -> None:
        r"""Call `check` for each line of `table`, then `check_same_state`.

        Arguments are separated by spaces. A quoted argument may contain spaces, \xNN, \r and \n; '' is the empty
        string. A # starts a comment. `known_differences` is keyed by the text of the line.
        """
        for line in table.splitlines():
            request = split_arguments(line)
            if request:
                self.check(*request, known_difference=(known_differences or {}).get(line.partition(" #")[0].strip()))
        self.check_same_state()

    def format_failure(self, theirs: object, ours: object) -> str:
        """Return an assertion message with the most recent requests and both results."""
        earlier = "\n  ".join(self.history[-30:])
        return f"\nRESP{self.protocol}, {self.kind}, after\n  {earlier}\ntheirs: {theirs!r}\nours:   {ours!r}"

    # State --------------------------------------------------------------------------------------------------------

    def check_same_state(self, keys: Iterable[object] | None = None) -> None:
        """Assert that `keys` (default: all) have the same type, expiry time, encoding, contents and DUMP payload."""
        node = self.ours.node
        database = self.ours.client.database
        context = node.context
        context.client, context.database = self.ours.client, database
        if keys is None:
            theirs = sorted(item.value for item in self._call_real(b"KEYS", b"*").value)
            expired = {key for key, deadline_ms in database.expires.items() if deadline_ms <= node.now_ms}
            ours = sorted(set(database.keys()) - expired)
            assert theirs == ours, self.format_failure(theirs, ours)
            names = ours
        else:
            names = [encode_argument(key) for key in keys]
        for name in names:
            value = database.get_mapping(name).get(name)
            real, here = self._get_real_state(name), self._get_our_state(name, value)
            if self.kind != "redis" and b"raw" in (real[1], here[1]):
                # Newer servers choose embstr by the combined size of key and value, so only 7.0 is compared on embstr
                # and raw.
                real, here = (
                    (real[0], _normalize_string_encoding(real[1]), real[2]),
                    (here[0], _normalize_string_encoding(here[1]), here[2]),
                )
            if self.kind == "redis" and here[1] != real[1]:
                here = (here[0], _IN_REDIS_7_0.get(here[:2], here[1]), here[2])
            assert real[:2] == here[:2], self.format_failure((name, *real[:2]), (name, *here[:2]))
            assert (real[2] is None) == (here[2] is None), self.format_failure((name, real[2]), (name, here[2]))
            assert abs((real[2] or 0) - (here[2] or 0)) <= TOLERANCE_MS, self.format_failure(real[2], here[2])
            if value is not None:
                self._check_same_content(name, value)

    def _get_real_state(self, name: bytes) -> tuple[bytes, bytes | None, int | None]:
        """Return the type, encoding and expiry time of the key `name` on the real server."""
        encoding = self._call_real(b"OBJECT", b"ENCODING", name)
        deadline = int(self._call_real(b"PEXPIRETIME", name).value)
        kind: bytes = self._call_real(b"TYPE", name).value
        return kind, encoding.value if encoding.kind == "$" else None, None if deadline < 0 else deadline

    def _get_our_state(self, name: bytes, value: Any) -> tuple[bytes, bytes | None, int | None]:
        """Return the type, encoding and expiry time of our key `name`, which holds `value`."""
        if value is None:
            return b"none", None, None
        node = self.ours.node
        deadline = self.ours.client.database.expires.get(name)
        return get_type_name(value).encode(), get_encoding(value, node.config).encode(), deadline

    def _check_same_content(self, name: bytes, value: Any) -> None:
        """Assert that the real server's DUMP of `name` holds `value`, and equals our payload where the format is stable."""
        theirs: bytes = self._call_real(b"DUMP", name).value
        restored = payload.restore(theirs)
        assert value_to_python(restored) == value_to_python(value), self.format_failure(
            value_to_python(restored), value_to_python(value)
        )
        if isinstance(value, StreamValue):
            assert has_same_payload(theirs, value, self.kind), self.format_failure(theirs, payload.dump(value))
            return
        config = self.ours.node.config
        limits = EncodingLimits(config.hash_max_listpack_entries, config.hash_max_listpack_value)
        ours = payload.dump(value, SaveOptions(limits, compress=False))
        if isinstance(value, (List, Set, ZSet)) and not self._has_same_bytes(value, theirs, ours):
            return
        if (isinstance(value, Hash) and value.is_hashtable(config)) or (
            isinstance(value, Set) and value.current_encoding != "intset"
        ):
            theirs, ours = theirs[:1], ours[:1]  # the order is undefined, so only the type byte can be compared
            assert theirs == ours, self.format_failure((name, theirs), (name, ours))
            return
        assert theirs[:-_FOOTER] == ours[:-_FOOTER], self.format_failure((name, theirs), (name, ours))

    def _has_same_bytes(self, value: List | Set | ZSet, theirs: bytes, ours: bytes) -> bool:
        """Return whether this server serializes `value` exactly as Redis 7.2 does."""
        if isinstance(value, ZSet):
            all_integers = all(abs(score) < 1e15 and score.is_integer() for score in value.as_mapping().values())
            return self.kind == "valkey" or not value.is_compact or all_integers  # 7.0 writes 0.1 with 17 digits
        if isinstance(value, Set):
            return self.kind == "valkey" or value.current_encoding != "listpack"
        if self.kind == "valkey":
            return max(map(len, value)) <= _PLAIN_NODES_ABOVE
        return theirs[1] == ours[1] == 1


_IN_REDIS_7_0: dict[tuple[bytes, bytes | None], bytes] = {
    (b"list", b"listpack"): b"quicklist",
    (b"set", b"listpack"): b"hashtable",
}
"""The encodings that Redis 7.0 uses in place of those introduced in 7.2."""
_PLAIN_NODES_ABOVE = 4000
"""Unlike Redis 7.2, Valkey stores an element that would fill a quicklist node in a plain node, without a listpack."""


def _normalize_string_encoding(encoding: bytes | None) -> bytes | None:
    """Treat the raw and embstr encodings as the same."""
    return b"embstr" if encoding == b"raw" else encoding


def value_to_python(value: Any) -> Any:
    """Convert a keyspace value to plain Python data that can be compared."""
    if type(value) in STRING_TYPES:
        return to_bytes(value)
    if isinstance(value, Hash):
        return value.as_mapping()
    if isinstance(value, Array):
        return value.cursor, list(value.items(0, INDEX_MAX))
    if isinstance(value, StreamValue):
        return stream_to_python(value)
    if isinstance(value, List):
        return list(value)
    if isinstance(value, Set):
        return set(value.members())
    if isinstance(value, ZSet):
        return value.as_mapping()
    raise TypeError(f"how is a {type(value).__name__} compared?")


_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}


def split_arguments(line: str) -> list[bytes]:
    r"""Split one line of a table into arguments (see `Oracle.check_table`). `"a\x00b"*3` repeats the quoted text."""
    arguments: list[bytes] = []
    index = 0
    while index < len(line):
        if line[index].isspace():
            index += 1
        elif line[index] == "#":
            break
        elif line[index] in "\"'":
            text, index = _parse_quoted(line, index)
            times = ""
            if line[index : index + 1] == "*":
                end = next((i for i in range(index + 1, len(line)) if not line[i].isdigit()), len(line))
                times, index = line[index + 1 : end], end
            arguments.append(text.encode("latin-1") * int(times or 1))
        else:
            end = next((i for i in range(index, len(line)) if line[i].isspace()), len(line))
            arguments.append(line[index:end].encode("latin-1"))
            index = end
    return arguments


def _parse_quoted(line: str, index: int) -> tuple[str, int]:
    """Parse the quoted string that starts at `line[index]`. Return its text and the index after the closing quote."""
    quote = line[index]
    text = ""
    index += 1
    while line[index] != quote:
        if line[index] != "\\":
            text += line[index]
            index += 1
        elif line[index + 1] == "x":
            text += chr(int(line[index + 2 : index + 4], 16))
            index += 4
        else:
            text += _ESCAPES.get(line[index + 1], line[index + 1])
            index += 2
    return text, index + 1


def check_replies(oracle: Oracle, table: str, normalize: Callable[[ReplyTree], ReplyTree] | None = None) -> None:
    """Check the reply to each line of `table`, without comparing the final state."""
    for line in table.splitlines():
        if request := split_arguments(line):
            oracle.check(*request, normalize=normalize)


def _format_request(request: Sequence[bytes]) -> str:
    """Format a request for a failure message, abbreviating long arguments."""
    return " ".join(repr(arg)[1:] if len(arg) < 100 else f"{arg[:20]!r}...({len(arg)} bytes)" for arg in request)


def start_reference_server(kind: str) -> ServerProcess:
    """Start a real server for comparisons, with RDB compression off and DEBUG enabled."""
    return start(kind, None, "--enable-debug-command", "yes", "--rdbcompression", "no", "--loglevel", "warning")


class ReplicationStreamReader:
    """Connects to a real primary as a replica and reads its replication stream."""

    def __init__(self, server: ServerProcess) -> None:
        self._commands = RawConnection(server.port)
        self._commands.call(b"CONFIG", b"SET", b"repl-diskless-sync", b"no")
        self._link = RawConnection(server.port)
        self._link.socket.sendall(resp.encode_request([b"PSYNC", b"?", b"-1"]))
        assert self._link.read_line().startswith(b"+FULLRESYNC")
        # The primary sends any number of keepalive newlines before the snapshot's length.
        while not (line := self._link.read_line().lstrip(b"\n")):
            pass
        assert line.startswith(b"$"), line
        self._link.read_bytes(int(line[1:]))
        self._marks = 0

    def capture(self, *args: bytes) -> list[list[bytes]]:
        """Run a request on the primary and return the commands it propagates, except SELECT, PING, MULTI and EXEC."""
        self._commands.call(*args)
        self._marks += 1
        mark = [b"PUBLISH", b"mark", b"%d" % self._marks]
        self._commands.call(*mark)
        propagated: list[list[bytes]] = []
        while True:
            command = [item.value for item in self._link.read().value]
            if command == mark:
                return propagated
            if command[0].upper() not in (b"SELECT", b"PING", b"MULTI", b"EXEC"):
                propagated.append(command)

    def close(self) -> None:
        self._commands.close()
        self._link.close()


class PropagationRecorder:
    """Records the commands that an in-process node propagates. `reply` holds its reply to the last request."""

    def __init__(self, redis: Harness) -> None:
        self.redis = redis
        self.reply = b""
        self._propagated: list[list[bytes]] = []
        replication = redis.node.replication
        replication.is_feeding = True
        replication.feed = lambda database, args: self._propagated.append(list(args))  # type: ignore[method-assign]

    def capture(self, *args: bytes, protocol: int = 2) -> list[list[bytes]]:
        """Run a request on the node and return the commands it propagates."""
        self._propagated.clear()
        self.reply = self.redis.wire(*args, protocol=protocol)
        return list(self._propagated)


__all__ = [
    "EXAMPLES",
    "SEED",
    "Oracle",
    "ReplicationStreamReader",
    "PropagationRecorder",
    "KnownDifference",
    "check_replies",
    "start_reference_server",
    "sort_reply",
    "sort_reply_pairs",
    "split_arguments",
]
