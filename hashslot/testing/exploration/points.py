"""Chooses the requests that get faults, and the breakpoints that find them again in another run. No I/O.

A request is identified by its command, its first key and its position among such requests, because the order of all requests
is not repeatable: a pipeline reaches several nodes at once, and workers poll. Values are never compared.
"""

import re
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence

from msgspec.structs import replace

from hashslot.node.rehearse.trace import Breakpoint, RequestOutcome
from hashslot.node.text import glob
from hashslot.testing.exploration.recording import Request

_TOKEN = re.compile(rb"[A-Za-z0-9]+|.", re.DOTALL)
_NUMBERED_TOKEN = re.compile(rb"(?<![A-Za-z0-9])[A-Za-z]*[0-9][A-Za-z0-9]*")
_NAME_TOKENS_MAX = 16


class RequestSequence:
    """The requests of a block, or of its part after a fault.

    Attributes:
        explored: Those that have run, apart from those for ignored keys.
        polls: Those of them whose number may depend on timing: reads that found nothing, and repeats of a request
            that has no effect or an empty reply.
    """

    def __init__(self, requests: Sequence[Request], ignored: Sequence[bytes]) -> None:
        """Select the `requests` of one run that can get faults (`explored`), and find those that only poll (`polls`).

        Requests whose key matches a glob pattern in `ignored` are left out.
        """
        self._requests = requests
        self.explored = [request for request in requests if request.outcome and not _is_ignored(request, ignored)]
        self.polls: set[Request] = set()
        seen = set()
        for request in self.explored:
            kind = request.arrived.command, request.arrived.key, request.outcome
            if request.outcome is RequestOutcome.READ_EMPTY or (
                kind in seen and request.outcome is not RequestOutcome.WROTE
            ):
                self.polls.add(request)
            seen.add(kind)

    @property
    def keys(self) -> set[bytes]:
        """The set that holds the first key of each request in this sequence."""
        return {request.arrived.key for request in self._requests if request.arrived.key is not None}

    def count_commands(self, *, polls: bool = False) -> Counter[str]:
        """Count the explored requests by command. Polls are left out or, with `polls`, are the only ones counted.

        A poll is a read that found nothing, or a repeated request that wrote nothing. Their number can differ between runs.
        """
        return Counter(request.arrived.command for request in self.explored if (request in self.polls) == polls)

    def count_writes(self) -> Counter[str]:
        """Count, by command, the explored requests that have changed or published something and are not polls."""
        return Counter(
            request.arrived.command for request in self.explored if request.has_effect and request not in self.polls
        )

    def find_missing_write(self, usual: RequestSequence) -> Request | None:
        """Return the first write of `usual` that this sequence lacks, if it has made some writes, but fewer.

        A pipeline can fail on one node and go on at another, so the writes are matched by command and key. Those whose
        key differs between runs are taken to be the earliest that are left.
        """
        made = Counter((each.arrived.command, each.arrived.key) for each in self.explored if each.has_effect)
        writes = [each for each in usual.explored if each.has_effect]
        if not 0 < made.total() < len(writes):
            return None
        unmatched = []
        for write in writes:
            if made[identity := (write.arrived.command, write.arrived.key)]:
                made[identity] -= 1
            else:
                unmatched.append(write)
        return unmatched[made.total()]

    def sample(self, patterns: KeyGeneralizer) -> list[tuple[Request, Hashable]]:
        """Choose the requests at which to inject faults, and return them in order as (request, ID of its loop).

        Only the first, the middle and the last request of a loop are returned. Requests form a loop if they have the same
        command, script, outcome and call stack. If the stack is unknown, their keys may differ only in numbers and random
        parts.
        """
        loops: dict[Hashable, list[Request]] = {}
        for request in self.explored:
            call, arrived = request.call, request.arrived
            origin = call.stack_id if call and call.site else _NUMBERED_TOKEN.sub(b"*", patterns.choose(arrived.key))
            script = arrived.args[1] if arrived.command.startswith(("eval", "fcall")) else None
            loops.setdefault((arrived.command, script, origin, request.outcome), []).append(request)
        chosen = {repeats[index]: loop for loop, repeats in loops.items() for index in (0, len(repeats) // 2, -1)}
        return sorted(chosen.items(), key=lambda item: item[0].index)

    def locate(self, request: Request, pattern: bytes, at_reply: bool) -> tuple[Breakpoint, bool]:
        """Return a breakpoint that matches `request` in a rerun of the test, and whether timing may make it miss.

        `pattern` is the glob pattern for its key. If `at_reply` is true, the breakpoint stops the reply and not the
        request.
        """
        at = Breakpoint(request.arrived.command, pattern, 1, request.outcome if at_reply else None)
        matches = [
            other
            for other in self._requests
            if other.index <= request.index and at.outcome in (None, other.outcome) and at.matches(other.arrived)
        ]
        may_precede_block = request.arrived.may_block and not at_reply
        return replace(at, ordinal=len(matches)), may_precede_block or not self.polls.isdisjoint(matches)


def _is_ignored(request: Request, patterns: Sequence[bytes]) -> bool:
    """Return whether the key of `request` matches one of `patterns`."""
    key = request.arrived.key
    return key is not None and any(glob.match(pattern, key) for pattern in patterns)


class KeyGeneralizer:
    """Separates the fixed parts of keys from the random ones, by comparison with the keys of another run."""

    def __init__(self, other_keys: Iterable[bytes]) -> None:
        """Index `other_keys`, the keys of another run of the same test, by their prefixes and suffixes."""
        self._keys = set(other_keys)
        self._prefixes = {prefix for key in self._keys for prefix in _list_prefixes(key)}
        self._reversed_suffixes = {prefix for key in self._keys for prefix in _list_prefixes(key[::-1])}

    def choose(self, key: bytes | None) -> bytes:
        """Return a glob pattern that matches `key` in other runs of the test too, with `*` in place of its random part."""
        if key is None:
            return b"*"
        if key in self._keys:
            return _escape(key)
        prefix = _find_longest_prefix(key, self._prefixes)
        suffix = _find_longest_prefix(key[len(prefix) :][::-1], self._reversed_suffixes)[::-1]
        return _escape(prefix) + b"*" + _escape(suffix)

    def is_variant(self, key: bytes, other: bytes) -> bool:
        """Return whether `other` differs from `key` only in its random part, or only in numbers."""
        return glob.match(self.choose(key), other) or _NUMBERED_TOKEN.sub(b"*", key) == _NUMBERED_TOKEN.sub(b"*", other)


def _list_prefixes(key: bytes) -> list[bytes]:
    """Split `key` into tokens, and return its prefix up to the end of each token, shortest first.

    The list stops before the first token with a number, which may be a timestamp that differs between runs.
    """
    prefixes: list[bytes] = []
    for token in _TOKEN.finditer(key):
        if len(prefixes) == _NAME_TOKENS_MAX or _NUMBERED_TOKEN.match(token[0]):
            break
        prefixes.append(key[: token.end()])
    return prefixes


def _find_longest_prefix(key: bytes, known: set[bytes]) -> bytes:
    """Return the longest prefix of `key` that is in `known`, or b""."""
    return max(known.intersection(_list_prefixes(key)), key=len, default=b"")


def _escape(key: bytes) -> bytes:
    """Return the glob pattern that matches only `key`."""
    return re.sub(rb"[*?\[\\]", rb"\\\g<0>", key)
