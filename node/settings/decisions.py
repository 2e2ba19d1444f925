"""The rule by which what is stored, what is given at a start, and what commands have changed make up a value. No I/O.

**The latest decision wins.** A boot script repeats its options at every start. That is no decision, and must not undo a
later CONFIG SET, ACL DELUSER or `hashslot restart --setting`. So each value is stored with the one that was last configured,
and only another configured value replaces it. Redis leaves this to CONFIG REWRITE, but our nodes usually have no such file.

Nodes, `hashslot up`, `hashslot restart` and the image all decide with `merge`.
"""

from collections.abc import Iterable, Mapping
from enum import Enum

from msgspec import Struct


class ValueSource(Enum):
    """Where a value comes from."""

    CONFIGURED = "the options of the last start"
    CHANGED = "a later command"


class Decision[Value](Struct, frozen=True, omit_defaults=True):
    """The `value` of a setting or a user, and the one that was last `configured`. `changed_ms` is a Unix time, or 0."""

    configured: Value
    value: Value
    changed_ms: int = 0

    @property
    def source(self) -> ValueSource:
        """Where `value` comes from."""
        return ValueSource.CONFIGURED if self.value == self.configured else ValueSource.CHANGED

    def __repr__(self) -> str:
        """Return a description without the values, which may be passwords."""
        return f"Decision({self.source.name}, changed_ms={self.changed_ms})"


def merge[Value](
    stored: Mapping[str, Decision[Value]], given: Mapping[str, Value], changed: Mapping[str, Value] = {}, now_ms: int = 0
) -> dict[str, Decision[Value]]:
    """Return the decisions after a start with the `given` values, and after commands have then `changed` some at `now_ms`.

    A name that is not given keeps its `stored` decision. Each changed name must be stored or given.
    """
    decisions = dict(stored)
    for name, value in given.items():
        if name not in stored or stored[name].configured != value:
            decisions[name] = Decision(value, value)
    for name, value in changed.items():
        previous = decisions[name]
        decisions[name] = Decision(previous.configured, value, max(now_ms, previous.changed_ms + 1))  # Clocks can step back.
    return decisions


def choose_latest[Value](copies: Iterable[Mapping[str, Decision[Value]]]) -> dict[str, Decision[Value]]:
    """Return the latest decision about each name among the `copies` of several nodes. In a tie, the first copy wins."""
    latest: dict[str, Decision[Value]] = {}
    for decisions in copies:
        for name, decision in decisions.items():
            if name not in latest or decision.changed_ms > latest[name].changed_ms:
                latest[name] = decision
    return latest
