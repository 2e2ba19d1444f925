"""The finished rows of an aggregation, and the replies that are made of them. No I/O."""

from collections import deque
from contextlib import nullcontext
from typing import Any

from hashslot.node.keyspace.memory_accounts import MemoryAccount
from hashslot.node.keyspace.reachable import RowHolder
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import EncodedReply, Reply, encode2, encode3
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.ordering import drain
from hashslot.node.queries.aggregation.pipeline import Batch
from hashslot.node.queries.aggregation.plan import ALL_FIELDS, ARRAY_OF, Plan
from hashslot.node.search.values import format_number

REPLY_BYTES_MAX = 512 << 20

_ROWS_PER_STEP = 16


class ResultRows(RowHolder):
    """The rows that have not been sent yet."""

    def __init__(self, plan: Plan, total: int, batches: list[Batch]) -> None:
        """Create the buffer of an FT.AGGREGATE's unsent result rows, from the `batches` that `plan` has produced.

        `total` is the result count that every reply reports.
        """
        self._names = {column: column.removeprefix(ARRAY_OF) or column for column in plan.names}
        """The name in the reply of each column."""
        self._loaded, self._total = plan.loaded, total
        self._batches, self._count = deque(batches), sum([len(batch.ranks) for batch in batches])
        self.account: MemoryAccount | None = None
        """The account that holds the rows, unless it is that of the running query."""

    def __len__(self) -> int:
        return self._count

    def take_all(self) -> deque[Batch]:
        """Remove and return all rows."""
        batches, self._batches, self._count = self._batches, deque(), 0
        return batches

    def take_reply(self, count: int, protocol: int, encodes: bool) -> Steps[Reply]:
        """Remove the next `count` rows now, and return a generator that builds their reply for RESP version `protocol`.

        With `encodes`, the generator also encodes the rows. Otherwise they are encoded later, without a pause.
        """
        taken: list[Batch] = []
        self._count = max(0, self._count - count)
        while count and self._batches:
            columns, ranks = self._batches.popleft()
            if len(ranks) > count:
                with self.account or nullcontext():
                    self._batches.appendleft(Batch({name: columns[name][count:] for name in self._names}, ranks[count:]))
            taken.append(Batch(columns, ranks[:count]))
            count -= len(taken[-1].ranks)
        return self._build_reply(taken, protocol, encodes)

    def _build_reply(self, batches: list[Batch], protocol: int, encodes: bool) -> Steps[Reply]:
        """Return the reply with the rows of `batches`. Raises CommandError if it is too large."""
        items: list[Any] = [] if protocol == 3 else [self._total]
        encode = encode3 if protocol == 3 else encode2
        encoded = bytearray(b"*%d\r\n" % (len(items) + sum(len(batch.ranks) for batch in batches)))
        encoded += b"".join(map(encode, items))
        for columns, ranks in drain(batches):
            for position in range(len(ranks)):
                fields = self._format_row(columns, position)
                row: Reply
                if protocol == 3:
                    row = {"extra_attributes": fields, "values": []}
                else:
                    row = [item for pair in fields.items() for item in pair]
                encoded += encode(row)
                if len(encoded) > REPLY_BYTES_MAX:
                    raise CommandError(f"A reply is limited to {REPLY_BYTES_MAX} bytes. Read fewer rows, with WITHCURSOR")
                if not encodes:
                    items.append(row)
                if position % _ROWS_PER_STEP == 0:
                    yield None
            with self.account or nullcontext():
                columns.clear()
        rows = EncodedReply(encoded) if encodes else items
        if protocol == 3:
            return {"attributes": [], "total_results": self._total, "format": "STRING", "results": rows, "warning": []}
        return rows

    def _format_row(self, columns: dict[bytes, list[Any]], position: int) -> dict[bytes, Reply]:
        """Return the properties of one row by name. A computed property replaces a field that `LOAD *` has read."""
        fields: dict[bytes, Reply] = {}
        for column, name in self._names.items():
            value = columns[column][position]
            if name == ALL_FIELDS:
                fields = {**fields, **dict(zip(value[::2], value[1::2], strict=True)), **fields}
            elif type(value) is bytes:
                fields[name] = value
            elif value is not None or column not in self._loaded:
                fields[name] = _format_value(value)
        return fields


def _format_value(value: Any) -> Reply:
    """Return `value` with its numbers as strings."""
    if isinstance(value, list):
        return [_format_value(element) for element in value]
    return format_number(value) if isinstance(value, float) else value
