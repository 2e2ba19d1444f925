"""Counts the requests that the targets of a pytest session have refused. Performs I/O: reads the nodes' files."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.formats.quantities import format_count
from hashslot.node.engine.refusal_log import DIRECTORY_NAME, count_refusals
from hashslot.node.net.transport.handshakes import PLAINTEXT_HINT

if TYPE_CHECKING:
    from hashslot.testing.servers import ManagedServers

_REASONS_MAX = 10
_WITHOUT_TLS = (
    "A client connected without TLS, so the server closed its connection. A target such as elasticache-serverless turns "
    "TLS on. Connect with the fixture's `url`, or set hashslot_node_tls or hashslot_cluster_tls to false."
)
"""Counted among the refusals, but once for each fixture, because a node does not log each such connection."""


@contextmanager
def collect_refusals(servers: ManagedServers, refusals: Counter[str]) -> Iterator[None]:
    """Add to `refusals` the requests that the target of the running `servers` refuses inside the context."""
    directory = servers._parts.group.shared_directory.commands_path.with_name(DIRECTORY_NAME)
    directory.mkdir(exist_ok=True)
    try:
        yield
    finally:
        with suppress(OSError):  # A launcher that has exited has removed the files.
            refusals.update(count_refusals(directory))
            logs = servers._parts.group.details.logs if servers.tls_options else ()
            if any(PLAINTEXT_HINT.encode() in Path(log).read_bytes() for log in logs):
                refusals[_WITHOUT_TLS] += 1


def format_refusals(refusals: Counter[str]) -> Iterator[str]:
    """Yield the lines of pytest's summary that count `refusals`, the most frequent first."""
    refusals = refusals.copy()
    if refusals.pop(_WITHOUT_TLS, 0):
        yield _WITHOUT_TLS
    if not refusals:
        return
    yield f"The target refused {format_count(refusals.total(), 'request')}. To find their source lines, add --hashslot-plan."
    yield from (f"{count:>9,}  {reason}" for reason, count in refusals.most_common(_REASONS_MAX))
    if len(refusals) > _REASONS_MAX:
        yield f"{'':11}and {format_count(len(refusals) - _REASONS_MAX, 'more kind')}"
