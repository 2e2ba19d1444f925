"""Finds the keys that a fault has left without the TTL that they have in the run without faults. No I/O."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from hashslot.node.rehearse.trace import KeyState
from hashslot.node.text import glob
from hashslot.testing.exploration.points import KeyGeneralizer
from hashslot.testing.exploration.recording import Recording, Request

_Name = tuple[int, bytes]
"""A database and a key."""


@dataclass(slots=True)
class _KeyHistory:
    """The writes of a block to one key.

    Attributes:
        first: The first write after which the key has existed.
        setter: The request that has given it its TTL, or None if it had none when it last existed.
        unprotected: The writes since which it exists without a TTL.
        protected: Earlier such writes, each with the request that has then set a TTL.
    """

    first: Request
    setter: Request | None = None
    unprotected: list[Request] = field(default_factory=list)
    protected: list[tuple[Request, Request]] = field(default_factory=list)

    @property
    def source(self) -> tuple[str, str]:
        """The command that first wrote the key, and the source location that sent it ("" if unknown)."""
        return self.first.arrived.command, self.first.call.site if self.first.call else ""

    def add(self, write: Request, state: KeyState) -> None:
        """Record that `write` has left the key in `state`."""
        if not state.exists:
            self.unprotected.clear()
        elif state.has_ttl:
            self.setter = self.setter or write
            self.protected += [(earlier, write) for earlier in self.unprotected]
            self.unprotected.clear()
        else:
            self.setter = None
            self.unprotected.append(write)


class UsualTtls:
    """The TTLs that a block sets without faults."""

    def __init__(self, recording: Recording) -> None:
        """Collect each key's writes in `recording`, a test run without faults, to learn which keys normally get a TTL."""
        self._recording = recording
        self._histories = _collect_histories(recording)
        self._patterns = KeyGeneralizer(key for _, key in self._histories)

    def find_missing(self, recording: Recording) -> Iterator[tuple[Request, Request, bytes]]:
        """Yield (write, request that usually sets the TTL, key) for each key that `recording` leaves without its TTL.

        If the block is a whole test, a key is skipped if different steps of the test write it and set its TTL.
        """
        histories = _collect_histories(recording)
        renamed = self._pair_random_keys(histories, recording.fired[0].request)
        for name, history in histories.items():
            if not history.unprotected:
                continue
            usual = self._histories.get(name) or renamed.get(name) or self._find_similar_key(name, history)
            if usual is None or usual.setter is None:
                continue
            write, setter = _find_interrupted_pair(history, usual) or (history.unprotected[-1], usual.setter)
            if not recording.options.counts_errors or self._is_one_operation(write, setter, usual):
                yield write, setter, name[1]

    def _is_one_operation(self, write: Request, setter: Request, usual: _KeyHistory) -> bool:
        """Return whether one step of the test causes both `write` and `setter`, which sets the TTL in `usual`."""
        peers = [earlier for earlier, later in usual.protected if later is setter and earlier.place == write.place]
        if peers and self._recording.has_response_between(peers[-1], setter):
            return False
        return _get_test_line(write) == _get_test_line(setter)

    def _pair_random_keys(self, histories: dict[_Name, _KeyHistory], faulty: Request) -> dict[_Name, _KeyHistory]:
        """Match the randomly named keys in `histories` with the corresponding keys of the run without faults.

        Returns the history of each corresponding key, by the name in `histories`. Only keys that were first written up to
        the request `faulty` are matched. Until then both runs do the same, so each line writes its keys in the same order.
        """
        unpaired = {name: usual for name, usual in self._histories.items() if name not in histories}
        pairs = {}
        for name, history in histories.items():
            if name not in self._histories and history.first.index <= faulty.index:
                peers = (other for other, usual in unpaired.items() if usual.source == history.source)
                if counterpart := next(self._filter_similar(name, peers), None):
                    pairs[name] = unpaired.pop(counterpart)
        return pairs

    def _find_similar_key(self, name: _Name, history: _KeyHistory) -> _KeyHistory | None:
        """Return the history of a key in the run without faults whose name resembles `name`.

        Only keys written by the same command and source line as `history` count. Returns None if there is none, or if some
        of them get no TTL.
        """
        similar = [self._histories[other] for other in self._filter_similar(name, self._histories)]
        peers = [usual for usual in similar if usual.source == history.source]
        return peers[0] if peers and all(usual.setter for usual in peers) else None

    def _filter_similar(self, name: _Name, others: Iterable[_Name]) -> Iterator[_Name]:
        """Yield the (database, key) pairs in `others` that equal `name`, apart from the random parts of the key."""
        pattern = self._patterns.choose(name[1])
        return ((database, key) for database, key in others if database == name[0] and glob.match(pattern, key))


def _collect_histories(recording: Recording) -> dict[_Name, _KeyHistory]:
    """Return the history of writes to each key in the test run `recording`, by (database, key). Skip ignored keys."""
    histories: dict[_Name, _KeyHistory] = {}
    for request in recording.requests:
        for state in request.keys:
            name = state.database, state.key
            is_ignored = any(glob.match(pattern, state.key) for pattern in recording.options.ignored)
            if (state.exists or name in histories) and not is_ignored:
                histories.setdefault(name, _KeyHistory(request)).add(request, state)
    return histories


def _find_interrupted_pair(history: _KeyHistory, usual: _KeyHistory) -> tuple[Request, Request] | None:
    """Return the last write in `history` that lacks its TTL, and the request that should have set the TTL, or None.

    That request is taken from `usual`, the key's history in the run without faults.
    """
    setters = {(write.place, _get_test_line(write)): setter for write, setter in reversed(usual.protected)}
    for write in reversed(history.unprotected):
        if setter := setters.get((write.place, _get_test_line(write))):
            return write, setter
    return None


def _get_test_line(request: Request) -> tuple[str, int] | None:
    """Return the line of the test that has caused `request`, if it is known."""
    return request.call.origin.test_line if request.call else None
