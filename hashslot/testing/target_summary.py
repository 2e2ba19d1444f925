"""Tells a pytest session what the targets of its servers have refused. Performs I/O: reads the nodes' files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from hashslot.formats.quantities import format_count
from hashslot.node.engine.refusal_log import DIRECTORY_NAME, count_refusals

if TYPE_CHECKING:
    from hashslot.testing.servers import ManagedServers

_REASONS_MAX = 10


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


def format_refusals(refusals: Counter[str]) -> Iterator[str]:
    """Yield the lines of pytest's summary that count `refusals`, the most frequent first."""
    yield f"The target refused {format_count(refusals.total(), 'request')}. To find their source lines, add --hashslot-plan."
    yield from (f"{count:>9,}  {reason}" for reason, count in refusals.most_common(_REASONS_MAX))
    if len(refusals) > _REASONS_MAX:
        yield f"{'':11}and {format_count(len(refusals) - _REASONS_MAX, 'more kind')}"
