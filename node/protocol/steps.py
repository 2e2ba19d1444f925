"""The type of a generator that does a long command's work and can pause."""

from collections.abc import Generator

from hashslot.node.protocol.deferred import Deferred

type Steps[T] = Generator[Deferred | None, None, T]
"""Work that returns a `T`. It yields None where it may be suspended, at least once a millisecond, and a `Deferred` to wait
for that. Any key may change while it is suspended."""
