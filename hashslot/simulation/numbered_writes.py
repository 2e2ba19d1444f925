"""The history numbers of a simulated node's data, which is a list of writes.

The last write carries the number, so that any copy or prefix of the list has the right one, as a real stream and file do.
"""


class _NumberedWrite(int):
    """A write that knows its history."""

    history = 0


def get_history(writes: list[int]) -> int:
    """Return the number of the history that `writes` belongs to, or 0 if it has none."""
    return writes[-1].history if writes and isinstance(writes[-1], _NumberedWrite) else 0


def set_history(writes: list[int], number: int) -> None:
    """Make `writes` belong to the history `number`, unless it is empty."""
    if writes and get_history(writes) != number:
        write = writes[-1] = _NumberedWrite(writes[-1])
        write.history = number
