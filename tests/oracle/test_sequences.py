"""Generated sequences over all types: every reply and, again and again, the whole state must be equal.

HASHSLOT_ORACLE_EXAMPLES sequences a server and protocol (40 unless set), each of 250 steps and more; the seed is in
pytest's header, and HASHSLOT_ORACLE_SEED replays it. A longer run:

    HASHSLOT_ORACLE_EXAMPLES=2000 python -m pytest tests/oracle/test_sequences.py --timeout 0

What differs is reported with the shortest sequence that still shows it.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

import pytest

from hashslot.node.types.hash import Hash
from hashslot.node.types.zset import ZSet
from tests.commands.harness import encode_argument
from tests.oracle.doubles import shorten_doubles
from tests.oracle.oracle import EXAMPLES, SEED, Oracle
from tests.oracle.random_requests import BLOCKING, Request, generate_sequence
from tests.oracle.replies import ReplyTree, sort_reply, sort_reply_pairs
from tests.oracle.streams import drop_redis_8_8_fields, mask_times
from tests.oracle.test_redis_8 import redis8
from tests.oracle.test_sets import ORDERS as SET_ORDERS

__all__ = ["redis8"]

STEPS = 250
STATE_EVERY = 40
_TOLERANCE_MS = 1500
_LATEST = str((1 << 63) - 1)

ORDERS: dict[str, Callable[[ReplyTree], ReplyTree]] = {
    **SET_ORDERS,
    **dict.fromkeys(("KEYS", "HKEYS", "HVALS"), sort_reply),
    "HGETALL": sort_reply_pairs,
}


def _sort_scan_reply(tree: ReplyTree) -> ReplyTree:
    if tree.kind != "*" or len(tree.value) != 2:
        return tree
    return ReplyTree("*", [tree.value[0], sort_reply_pairs(tree.value[1])])


ORDERS["HSCAN"] = ORDERS["ZSCAN"] = _sort_scan_reply


def _round_coordinates(tree: ReplyTree) -> ReplyTree:
    """Coordinates with the digits that say something: 8.8 leaves the others out."""
    if tree.value is None or tree.kind not in "*$,":
        return tree
    if tree.kind == "*":
        return ReplyTree("*", [_round_coordinates(item) for item in tree.value])
    return ReplyTree(tree.kind, b"%.10f" % float(tree.value)) if len(tree.value) > 12 and b"." in tree.value else tree


def _choose_hrandfield_order(request: Request) -> Callable[[ReplyTree], ReplyTree]:
    return sort_reply_pairs if len(request) > 3 else sort_reply


def may_block(request: Request) -> bool:
    """Whether a request may wait, if it is not within MULTI."""
    return str(request[0]) in BLOCKING or "BLOCK" in request


class SequenceRunner:
    """One sequence on both sides. `difference` is what differed last, as text."""

    def __init__(self, judge: Oracle) -> None:
        self._judge = judge
        self._queued: list[Request] = []
        self.difference = ""
        self.newer = False

    def find_first_difference(self, requests: Sequence[Request], settings: dict[str, str]) -> int | None:
        """After how many of these requests replies or states first differ; None when they never do."""
        self._judge.send_to_both("DISCARD")
        self._judge.reset(**settings)
        self._queued = []
        for done, request in enumerate(requests, 1):
            if not self._has_same_reply(request):
                return done
            if not self._queued and (done % STATE_EVERY == 0 or done == len(requests)) and not self._has_same_state():
                return done
        return None

    def _has_same_reply(self, request: Request) -> bool:
        if request[0] == "CARRY":
            carried = None if self._queued else self._build_restore_request(request)
            if carried is None:
                return True
            request = carried
        if (may_block(request) and not self._queued) or self._is_undefined(request):
            return True
        if self._judge.kind == "redis":
            self._create_consumer(request)
        theirs, ours = self._judge.send_to_both(*request)
        pairs = [(request, theirs, ours)]
        if theirs == ReplyTree("+", b"QUEUED") or request[0] == "MULTI":
            self._queued.append(request)
        elif request[0] in ("EXEC", "DISCARD"):
            if theirs.kind == ours.kind == "*" and theirs.value and len(theirs.value) == len(ours.value):
                pairs = list(zip(self._queued[1:], theirs.value, ours.value, strict=True))
            self._queued = []
        if all(self._is_equivalent(*pair) for pair in pairs):
            return True
        self.difference = f"theirs: {theirs!r}\nours:   {ours!r}"
        return False

    def _is_equivalent(self, request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        left, right = self._normalize_reply(request, theirs), self._normalize_reply(request, ours)
        return (
            left == right
            or self._is_timing_difference(request, left, right)
            or self._is_known_difference(request, left, right)
        )

    def _normalize_reply(self, request: Request, tree: ReplyTree) -> ReplyTree:
        name = str(request[0]).upper()
        if self._judge.kind == "redis":
            tree = shorten_doubles(tree)
        if name in ("XINFO", "XPENDING"):
            return mask_times(drop_redis_8_8_fields(tree) if self._judge.kind == "redis8" else tree)
        if "CLAIM" in request:
            return mask_times(tree)
        if name.startswith("GEO") and self._judge.kind == "redis8":
            return _round_coordinates(tree)
        if name == "OBJECT" and tree.kind == "$":
            return ReplyTree("$", self._normalize_encoding(tree.value))
        if name.startswith("SORT") and "BY" in request:
            return sort_reply(tree)  # equal weights come in the order of their hash table
        if name == "HRANDFIELD":
            return _choose_hrandfield_order(request)(tree)
        return ORDERS[name](tree) if name in ORDERS else tree

    def _normalize_encoding(self, name: bytes) -> bytes:
        """As a server says that has no listpacks for lists and sets, or embeds by the key's length too."""
        if self._judge.kind != "redis":
            name = b"table" if self.newer and name in (b"listpack", b"listpackex", b"hashtable") else name
            return b"embstr" if name == b"raw" else name
        return {b"listpack": b"small", b"quicklist": b"small", b"hashtable": b"small"}.get(name, name)

    def _is_timing_difference(self, request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        if theirs.kind != ":" or ours.kind != ":":
            return False
        if request[0] in ("EXPIRE", "PEXPIRE") and ("GT" in request or "LT" in request):
            return True  # The same time from now on is later when a millisecond has gone by.
        if request[0] not in ("TTL", "PTTL", "EXPIRETIME"):
            return False
        left, right = int(theirs.value), int(ours.value)
        return min(left, right) > 0 and abs(left - right) <= _TOLERANCE_MS

    def _is_known_difference(self, request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        return any(holds(request, theirs, ours) for holds in KNOWN_DIFFERENCES[self._judge.kind])

    def _is_undefined(self, request: Request) -> bool:
        """Whether a reply says nothing: lexicographic ranges of scores that differ depend on how a set is stored.

        And redis-server 7.0 lets XSETID take a stream's last id below a deleted one, Valkey has no latest deadline for
        fields of hashes.
        """
        if str(request[0]) in ("HEXPIREAT", "HPEXPIREAT", "HSETEX", "HGETEX") and _LATEST in request:
            return True
        if request[0] == "XSETID":
            return self._judge.kind == "redis"
        if "LEX" not in str(request[0]) and "BYLEX" not in request:
            return False
        database = self._judge.ours.client.database
        values = [database.get_mapping(encode_argument(word)).get(encode_argument(word)) for word in request[1:3]]
        scores = [set(value.as_mapping().values()) for value in values if isinstance(value, ZSet)]
        return bool(self._queued) or any(len(different) > 1 for different in scores)

    def _create_consumer(self, request: Request) -> None:
        """Before 7.2 these create the consumer only if there is something for it."""
        if request[0] in ("XCLAIM", "XAUTOCLAIM"):
            creates = [["XGROUP", "CREATECONSUMER", *request[1:4]]]
        elif request[0] == "XREADGROUP" and "STREAMS" in request:
            creates = [["XGROUP", "CREATECONSUMER", key, *request[2:4]] for key in request[request.index("STREAMS") + 1 :]]
        else:
            return
        for create in creates:
            theirs, _ = self._judge.send_to_both(*create)
            if theirs == ReplyTree("+", b"QUEUED"):
                self._queued.append(create)

    def _build_restore_request(self, request: Request) -> Request | None:
        """A RESTORE of what the real server dumps; None when it has no such key, or the request was spoilt."""
        if len(request) != 3:
            return None
        dumped, _ = self._judge.send_to_both("DUMP", request[1])
        return ["RESTORE", request[2], 0, dumped.value, "REPLACE"] if dumped.value else None

    def _has_same_state(self) -> bool:
        try:
            if self.newer:
                self._check_state_with_field_expiry()
            else:
                self._judge.check_same_state()
            if self._judge.kind == "valkey":
                self._check_same_digests(sorted(self._judge.ours.client.database.keys()))
        except AssertionError as error:
            self.difference = "state: " + str(error).rpartition("\ntheirs:")[2]
            return False
        return True

    def _check_state_with_field_expiry(self) -> None:
        """Valkey keeps a hash that ever had a deadline as a table: of hashes, contents and deadlines are compared."""
        judge, database = self._judge, self._judge.ours.client.database
        judge.check("KEYS", "*", order=sort_reply)
        names = list(database.keys())
        hashes = [key for key in names if isinstance(database.get_mapping(key)[key], Hash)]
        judge.check_same_state([key for key in names if key not in hashes])
        for key in hashes:
            judge.check("PEXPIRETIME", key, within=_TOLERANCE_MS)
            judge.check("HGETALL", key, order=sort_reply_pairs)
            fields = list(database.get_mapping(key)[key].names())
            judge.check("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)

    def _check_same_digests(self, names: list[bytes]) -> None:
        self._judge.ours.node.config.load("enable-debug-command", ["yes"])
        theirs, ours = self._judge.send_to_both("DEBUG", "DIGEST-VALUE", *names)
        if theirs != ours:
            raise AssertionError(f"{names}\ntheirs: {theirs!r}\nours:   {ours!r}")


DifferenceMatcher = Callable[[Request, ReplyTree, ReplyTree], bool]


def _match_reply_texts(names: str, theirs_has: str, ours_has: str) -> DifferenceMatcher:
    """Replies to these commands (any, when empty) of which theirs has one text in it and ours the other."""
    wanted = names.split()

    def holds(request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        named = not wanted or str(request[0]).upper() in wanted
        return named and theirs_has in repr(theirs) and ours_has in repr(ours)

    return holds


def _match_any_errors(names: str) -> DifferenceMatcher:
    """Errors of these commands with other words: another argument is looked at first."""
    wanted = names.split()
    return lambda request, theirs, ours: request[0] in wanted and theirs.kind == ours.kind == "-"


KNOWN_DIFFERENCES: dict[str, list[DifferenceMatcher]] = {
    "redis": [
        _match_reply_texts("ZRANK ZREVRANK", "wrong number of arguments", "syntax error"),  # WITHSCORE since 7.2
        _match_reply_texts("XREAD XREADGROUP", "ERR Unbalanced XREAD list", "ERR Unbalanced 'xread"),
        _match_reply_texts("", "timeout is negative", "timeout is out of range"),
        _match_reply_texts("SORT SORT_RO", "x00", ""),  # they compare with strcoll(), which stops at a NUL
        _match_reply_texts("SORT SORT_RO", "", "x00"),
        _match_reply_texts("GEOPOS", "179.99", "'180'"),  # infinity as a position: what C makes of it is not defined
        _match_any_errors("BITCOUNT BITPOS"),
        _match_reply_texts("BITCOUNT BITPOS", ":b'", "ERR "),  # arguments are looked at even when there is no key since 7.2
    ],
    "valkey": [
        # Other words, and looked at before the type of the key is.
        _match_any_errors("HEXPIREAT HPEXPIREAT HEXPIRETIME HPEXPIRETIME HPERSIST HGETDEL HSETEX HGETEX"),
        _match_reply_texts(
            "GEOSEARCH GEOSEARCHSTORE GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO", "does not exist", "could not decode"
        ),
        _match_reply_texts("MULTI", "not allowed inside", "can not be nested"),
        *[
            _match_reply_texts("GETEX", "ERR ", ours) for ours in ("_b''", "$None", "WRONGTYPE")
        ],  # Valkey looks at the expiry first
        _match_reply_texts("BITCOUNT", "", "syntax error"),  # Valkey takes a start without an end
        _match_reply_texts("SORT SORT_RO", "can't be converted", "*["),  # "" and NUL are 0 to strtod()
        _match_reply_texts("SORT SORT_RO", "x00", ""),
        _match_reply_texts("SORT SORT_RO", "", "x00"),
        _match_reply_texts("GEOPOS", "179.99", "'180'"),  # infinity as a position: what C makes of it is not defined
        _match_reply_texts("ZSCAN SSCAN HSCAN", "invalid cursor", "'0'"),
    ],
    "redis8": [
        _match_reply_texts("XREAD XREADGROUP", "an ID, '+', or '$'", "an ID or '$'"),
        _match_reply_texts("MSETEX", "invalid numkeys value", "or out of range"),
        _match_reply_texts("SORT SORT_RO", "can't be converted", "*["),
        _match_reply_texts("SORT SORT_RO", "x00", ""),
        _match_reply_texts("SORT SORT_RO", "", "x00"),
    ],
}
"""Where a server is not like Redis 7.2, our reference; the tables of each type show these differences one by one."""


def _shrink_sequence(run: SequenceRunner, requests: list[Request], settings: dict[str, str]) -> list[Request]:
    """Without all requests that are not needed for a difference."""
    step = len(requests) // 2
    while step:
        at = 0
        while at < len(requests):
            fewer = requests[:at] + requests[at + step :]
            found = run.find_first_difference(fewer, settings) if fewer else None
            if found is None:
                at += step
            else:
                requests = fewer[:found]
        step //= 2
    run.find_first_difference(requests, settings)
    return requests


def _choose_encoding_limits(rng: random.Random, kind: str) -> dict[str, str]:
    """Limits that a few steps cross."""
    small = rng.random() < 0.5
    names = ["hash_max_listpack_entries", "zset_max_listpack_entries", "set_max_intset_entries"]
    names += [] if kind == "redis" else ["set_max_listpack_entries"]
    return dict.fromkeys(names, "5") | {"list_max_listpack_size": "4"} if small else {}


def test_sequences(judge: Oracle) -> None:
    _compare_sequences(judge, EXAMPLES)


def test_sequences_beside_redis_8(redis8: Oracle) -> None:
    _compare_sequences(redis8, EXAMPLES)


def _compare_sequences(judge: Oracle, examples: int) -> None:
    run = SequenceRunner(judge)
    for example in range(examples):
        rng = random.Random(f"{SEED} {judge.kind} {judge.protocol} {example}")
        settings = _choose_encoding_limits(rng, judge.kind)
        run.newer = judge.kind == "redis8" or (judge.kind == "valkey" and example % 2 == 1)
        requests = generate_sequence(rng, STEPS, judge.kind if run.newer else "")
        found = run.find_first_difference(requests, settings)
        if found is not None:
            first = run.difference
            story = "\n  ".join(" ".join(map(repr, one)) for one in _shrink_sequence(run, requests[:found], settings))
            pytest.fail(f"seed {SEED}, example {example}, {settings}:\n  {story}\n{run.difference or first}")
    judge.send_to_both("DISCARD")
