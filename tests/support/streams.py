"""Helpers for the in-process stream tests, which work on the stream at the key `s`."""

from typing import Any

import hiredis

from hashslot.node.types.streams.stream import Stream
from tests.support.harness import Harness
from tests.support.oracle.command_metadata import reply_to_python
from tests.support.oracle.replies import parse_single_reply


def add_entries(redis: Harness, *ids: int) -> None:
    for number in ids:
        redis.run("XADD", "s", number, "f", f"v{number}")


def deliver_to_groups(redis: Harness, *groups: str) -> None:
    """Create these `groups`, and deliver all entries to one consumer in each."""
    for name in groups:
        redis.run("XGROUP", "CREATE", "s", name, 0)
        redis.run("XREADGROUP", "GROUP", name, f"of-{name}", "STREAMS", "s", ">")


def list_pending_rows(redis: Harness, name: str, count: int = 100) -> list[list[Any]]:
    """Return the ID, consumer, idle time and delivery count of the entries that are pending in the group `name`."""
    reader = hiredis.Reader()
    reader.feed(redis.wire("XPENDING", "s", name, "-", "+", count))
    return reader.gets()


def list_pending_ids(redis: Harness, name: str) -> list[bytes]:
    return [row[0] for row in list_pending_rows(redis, name)]


def list_entry_ids(redis: Harness) -> list[bytes]:
    return [b"%d-0" % (number >> 64) for number, _ in get_test_stream(redis).entries()]


def get_test_stream(redis: Harness) -> Stream:
    found = redis.node.databases[0].get_mapping(b"s")[b"s"]
    assert isinstance(found, Stream)
    return found


def run_resp3(redis: Harness, *request: object) -> Any:
    """Run a command and return its RESP3 reply as plain data."""
    return reply_to_python(parse_single_reply(redis.wire(*request, protocol=3)))
