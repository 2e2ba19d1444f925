"""A helper for the tests of each data type that compares our propagation with a real server's, request by request."""

import time

from tests.support.harness import Harness
from tests.support.oracle.oracle import PropagationRecorder, ReplicationStreamReader, split_arguments
from tests.system.oracle.reference_servers import ReferenceServers

_SLACK_MS = 1500
_TRANSACTION_COMMANDS = (b"MULTI", b"EXEC")
"""These wrap several propagated commands. `ReplicationStreamReader` omits them too."""


def _is_same_argument(theirs: bytes, ours: bytes) -> bool:
    """Return whether two arguments are equal, or are timestamps within `_SLACK_MS` of each other."""
    if theirs == ours:
        return True
    both_numbers = theirs.isdigit() and ours.isdigit() and len(theirs) == len(ours) == 13
    return both_numbers and abs(int(theirs) - int(ours)) <= _SLACK_MS


def check_propagation(servers: ReferenceServers, table: str, kind: str = "redis") -> None:
    """Assert that each line of `table` (see `Oracle.check_table`) is propagated as the same commands as on `kind`."""
    stream = ReplicationStreamReader(servers.get_server(kind))
    try:
        stream.capture(b"FLUSHALL")
        redis = Harness()
        recorder = PropagationRecorder(redis)
        for line in table.splitlines():
            request = split_arguments(line)
            if request:
                redis.node.set_time(time.time_ns() // 1_000_000)
                theirs = stream.capture(*request)
                ours = [command for command in recorder.capture(*request) if command[0] not in _TRANSACTION_COMMANDS]
                message = f"{line.strip()}\ntheirs: {theirs}\nours:   {ours}"
                assert len(theirs) == len(ours), message
                for their_command, our_command in zip(theirs, ours, strict=True):
                    assert len(their_command) == len(our_command) and all(
                        map(_is_same_argument, their_command, our_command, strict=False)
                    ), message
        stream.capture(b"FLUSHALL")
    finally:
        stream.close()
