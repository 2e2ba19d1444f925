"""What replicas are told, request by request: ours beside redis-server 7.0's. For the test files of single types."""

from __future__ import annotations

import time

from tests.commands.harness import Harness
from tests.oracle.conftest import ReferenceServers
from tests.oracle.oracle import PropagationRecorder, ReplicationStreamReader, split_arguments

_SLACK_MS = 1500
_TRANSACTION_COMMANDS = (b"MULTI", b"EXEC")
"""Around several commands; `Stream` leaves them out as well."""


def _is_same_argument(theirs: bytes, ours: bytes) -> bool:
    """Equal, or two deadlines of nearly the same time."""
    if theirs == ours:
        return True
    both_numbers = theirs.isdigit() and ours.isdigit() and len(theirs) == len(ours) == 13
    return both_numbers and abs(int(theirs) - int(ours)) <= _SLACK_MS


def check_propagation(servers: ReferenceServers, table: str, kind: str = "redis") -> None:
    """Each line of a table (see `Judge.check_all`) is told to replicas in the same words."""
    stream = ReplicationStreamReader(servers.get_server(kind))
    try:
        stream.capture(b"FLUSHALL")
        redis = Harness()
        told = PropagationRecorder(redis)
        for line in table.splitlines():
            request = split_arguments(line)
            if request:
                redis.node.set_time(time.time_ns() // 1_000_000)
                theirs = stream.capture(*request)
                ours = [command for command in told.capture(*request) if command[0] not in _TRANSACTION_COMMANDS]
                story = f"{line.strip()}\ntheirs: {theirs}\nours:   {ours}"
                assert len(theirs) == len(ours), story
                for one, other in zip(theirs, ours, strict=True):
                    assert len(one) == len(other) and all(map(_is_same_argument, one, other)), story
        stream.capture(b"FLUSHALL")
    finally:
        stream.close()
