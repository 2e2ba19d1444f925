"""Generated sequences over all data types. Every reply must match, and so must the whole state at regular intervals.

Runs HASHSLOT_ORACLE_EXAMPLES sequences (default 40) of at least 250 steps per server and protocol. pytest prints the
seed in its header; set HASHSLOT_ORACLE_SEED to repeat a run. For a longer run:

    HASHSLOT_ORACLE_EXAMPLES=2000 python -m pytest tests/system/oracle/test_sequences.py --timeout 0

A failure is reported with the shortest sequence found that still reproduces it.
"""

import random
from collections.abc import Callable, Sequence

import pytest

from hashslot.node.types.hash import Hash
from hashslot.node.types.zset import ZSet
from tests.support.harness import encode_argument
from tests.support.oracle.oracle import EXAMPLES, SEED, Oracle
from tests.support.oracle.random_requests import BLOCKING, Request, generate_sequence
from tests.support.oracle.replies import ReplyTree, sort_reply, sort_reply_pairs
from tests.support.oracle.streams import drop_nacked_count, drop_redis_8_changes, mask_times
from tests.system.oracle.doubles import shorten_doubles
from tests.system.oracle.set_orders import ORDERS as SET_ORDERS

STEPS = 250
STATE_EVERY = 40
_TOLERANCE_MS = 1500
_LATEST = str((1 << 63) - 1)
_IGNORE_FIELDS_KEYWORD = ("HPERSIST", "HTTL", "HPTTL", "HEXPIRETIME", "HPEXPIRETIME", "HGETDEL")

ORDERS: dict[str, Callable[[ReplyTree], ReplyTree]] = {
    **SET_ORDERS,
    **dict.fromkeys(("KEYS", "HKEYS", "HVALS"), sort_reply),
    "HGETALL": sort_reply_pairs,
}


def _sort_scan_reply(tree: ReplyTree) -> ReplyTree:
    """Sort the pairs in an HSCAN or ZSCAN reply."""
    if tree.kind != "*" or len(tree.value) != 2:
        return tree
    return ReplyTree("*", [tree.value[0], sort_reply_pairs(tree.value[1])])


ORDERS["HSCAN"] = ORDERS["ZSCAN"] = _sort_scan_reply


def _round_coordinates(tree: ReplyTree) -> ReplyTree:
    """Round the coordinates in a reply to 10 decimal places, since Redis 8.8 omits the insignificant digits."""
    if tree.value is None or tree.kind not in "*$,":
        return tree
    if tree.kind == "*":
        return ReplyTree("*", [_round_coordinates(item) for item in tree.value])
    return ReplyTree(tree.kind, b"%.10f" % float(tree.value)) if len(tree.value) > 12 and b"." in tree.value else tree


def _choose_hrandfield_order(request: Request) -> Callable[[ReplyTree], ReplyTree]:
    """Return the function that sorts the reply to this HRANDFIELD request: by pairs if it has WITHVALUES."""
    return sort_reply_pairs if len(request) > 3 else sort_reply


def may_block(request: Request) -> bool:
    """Return whether `request` can block outside MULTI."""
    return str(request[0]) in BLOCKING or "BLOCK" in request


class SequenceRunner:
    """Runs a request sequence on both sides. `difference` describes the last mismatch."""

    def __init__(self, oracle: Oracle) -> None:
        self._oracle = oracle
        self._queued: list[Request] = []
        self._last_request: Request = []
        self.difference = ""
        self.newer = False

    def find_first_difference(self, requests: Sequence[Request], settings: dict[str, str]) -> int | None:
        """Run `requests` from an empty state. Return how many ran until a reply or the state differed, or None."""
        self._oracle.send_to_both("DISCARD")
        self._oracle.reset(**settings)
        self._queued = []
        for done, request in enumerate(requests, 1):
            if not self._has_same_reply(request):
                return done
            if not self._queued and (done % STATE_EVERY == 0 or done == len(requests)) and not self._has_same_state():
                return done
        return None

    def _has_same_reply(self, request: Request) -> bool:
        """Send `request` to both sides and return whether the replies agree. Skips requests that cannot be compared."""
        if request[0] == "CARRY":
            restore_request = None if self._queued else self._build_restore_request(request)
            if restore_request is None:
                return True
            request = restore_request
        if (may_block(request) and not self._queued) or self._is_undefined(request):
            return True
        if self._oracle.kind == "redis":
            self._create_consumer(request)
        theirs, ours = self._oracle.send_to_both(*request)
        self._last_request = request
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
        """Return whether two replies are equal after normalization, or differ only in timing or in a known way."""
        left, right = self._normalize_reply(request, theirs), self._normalize_reply(request, ours)
        return (
            left == right
            or self._is_timing_difference(request, left, right)
            or self._is_known_difference(request, left, right)
        )

    def _normalize_reply(self, request: Request, tree: ReplyTree) -> ReplyTree:
        """Remove from a reply what may legitimately differ: order, times, digits of doubles and encoding names."""
        name = str(request[0]).upper()
        if self._oracle.kind == "redis":
            tree = shorten_doubles(tree)
        if name == "XINFO":
            if self._oracle.kind == "redis8":
                return mask_times(drop_nacked_count(tree))
            is_last = request is self._last_request  # Later commands of a transaction may have changed the stream.
            return mask_times(
                self._oracle.drop_xinfo_differences(request, tree) if is_last else drop_redis_8_changes(tree, None)
            )
        if name == "XPENDING" or "CLAIM" in request:
            return mask_times(tree)
        if name.startswith("GEO") and self._oracle.kind == "redis8":
            return _round_coordinates(tree)
        if name == "OBJECT" and tree.kind == "$":
            return ReplyTree("$", self._normalize_encoding(tree.value))
        if name.startswith("SORT") and "BY" in request:
            return sort_reply(tree)  # elements with equal weights come in hash table order
        if name == "HRANDFIELD":
            return _choose_hrandfield_order(request)(tree)
        return ORDERS[name](tree) if name in ORDERS else tree

    def _normalize_encoding(self, name: bytes) -> bytes:
        """Merge the encoding names on which this server differs from Redis 7.2, such as raw and embstr."""
        if self._oracle.kind != "redis":
            name = b"table" if self.newer and name in (b"listpack", b"listpackex", b"hashtable") else name
            return b"embstr" if name == b"raw" else name
        return {b"listpack": b"small", b"quicklist": b"small", b"hashtable": b"small"}.get(name, name)

    def _is_timing_difference(self, request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        """Return whether two integer replies differ only because the servers ran `request` at different times."""
        if theirs.kind != ":" or ours.kind != ":":
            return False
        if request[0] in ("EXPIRE", "PEXPIRE") and ("GT" in request or "LT" in request):
            return True  # The same TTL gives a later expiry time once a millisecond has passed.
        if request[0] not in ("TTL", "PTTL", "EXPIRETIME"):
            return False
        left, right = int(theirs.value), int(ours.value)
        return min(left, right) > 0 and abs(left - right) <= _TOLERANCE_MS

    def _is_known_difference(self, request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        return any(holds(request, theirs, ours) for holds in KNOWN_DIFFERENCES[self._oracle.kind])

    def _is_undefined(self, request: Request) -> bool:
        """Return whether the reply to `request` cannot be compared.

        A lexicographic range over differing scores depends on the encoding. redis-server 7.0 lets XSETID set a stream's
        last ID below a deleted one. Valkey has no upper limit on the expiry time of hash fields, and some of its commands
        take any argument in place of FIELDS. Its LSET takes the highest index for the last element.
        """
        if self._oracle.kind == "valkey" and request[0] == "LSET":
            return str(2**63 - 1) in request[2:3]
        if self._oracle.kind == "valkey" and request[0] in _IGNORE_FIELDS_KEYWORD and len(request) > 4:
            return encode_argument(request[2]).upper() != b"FIELDS"
        if str(request[0]) in ("HEXPIREAT", "HPEXPIREAT", "HSETEX", "HGETEX") and _LATEST in request:
            return True
        if request[0] == "XSETID":
            return self._oracle.kind == "redis"
        if "LEX" not in str(request[0]) and "BYLEX" not in request:
            return False
        database = self._oracle.ours.client.database
        values = [
            database.get_mapping(encode_argument(argument)).get(encode_argument(argument)) for argument in request[1:3]
        ]
        scores = [set(value.as_mapping().values()) for value in values if isinstance(value, ZSet)]
        return bool(self._queued) or any(len(different) > 1 for different in scores)

    def _create_consumer(self, request: Request) -> None:
        """Create the consumer that `request` names. Before 7.2, Redis creates it only if it receives entries."""
        if request[0] in ("XCLAIM", "XAUTOCLAIM"):
            creates = [["XGROUP", "CREATECONSUMER", *request[1:4]]]
        elif request[0] == "XREADGROUP" and "STREAMS" in request:
            creates = [["XGROUP", "CREATECONSUMER", key, *request[2:4]] for key in request[request.index("STREAMS") + 1 :]]
        else:
            return
        for create in creates:
            theirs, _ = self._oracle.send_to_both(*create)
            if theirs == ReplyTree("+", b"QUEUED"):
                self._queued.append(create)

    def _build_restore_request(self, request: Request) -> Request | None:
        """Turn a CARRY request into a RESTORE of the real server's DUMP.

        Return None if it is malformed or the key is missing.
        """
        if len(request) != 3:
            return None
        dumped, _ = self._oracle.send_to_both("DUMP", request[1])
        return ["RESTORE", request[2], 0, dumped.value, "REPLACE"] if dumped.value else None

    def _has_same_state(self) -> bool:
        """Return whether both sides have the same data, and set `difference` if they do not."""
        try:
            if self.newer:
                self._check_state_with_field_expiry()
            else:
                self._oracle.check_same_state()
            if self._oracle.kind == "valkey":
                self._check_same_digests(sorted(self._oracle.ours.client.database.keys()))
        except AssertionError as error:
            self.difference = "state: " + str(error).rpartition("\ntheirs:")[2]
            return False
        return True

    def _check_state_with_field_expiry(self) -> None:
        """Compare the state, ignoring hash encodings: Valkey keeps any hash that ever had a field TTL as a hashtable."""
        oracle, database = self._oracle, self._oracle.ours.client.database
        oracle.check("KEYS", "*", normalize=sort_reply)
        names = list(database.keys())
        hashes = [key for key in names if isinstance(database.get_mapping(key)[key], Hash)]
        oracle.check_same_state([key for key in names if key not in hashes])
        for key in hashes:
            oracle.check("PEXPIRETIME", key, tolerance=_TOLERANCE_MS)
            oracle.check("HGETALL", key, normalize=sort_reply_pairs)
            fields = list(database.get_mapping(key)[key].as_mapping())
            oracle.check("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)

    def _check_same_digests(self, names: list[bytes]) -> None:
        self._oracle.ours.node.config.load("enable-debug-command", ["yes"])
        theirs, ours = self._oracle.send_to_both("DEBUG", "DIGEST-VALUE", *names)
        if theirs != ours:
            raise AssertionError(f"{names}\ntheirs: {theirs!r}\nours:   {ours!r}")


DifferenceMatcher = Callable[[Request, ReplyTree, ReplyTree], bool]


def _match_reply_texts(names: str, theirs_has: str, ours_has: str) -> DifferenceMatcher:
    """Return a matcher for replies in which theirs contains `theirs_has` and ours contains `ours_has`.

    It applies to the space-separated commands in `names`, or to all commands if that is empty.
    """
    wanted = names.split()

    def matches(request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
        is_listed = not wanted or str(request[0]).upper() in wanted
        return is_listed and theirs_has in repr(theirs) and ours_has in repr(ours)

    return matches


def _is_odd_cursor_refused(request: Request, theirs: ReplyTree, ours: ReplyTree) -> bool:
    """Return whether the other server has refused an empty cursor or -1, which hashslot and Redis 7.0 accept."""
    is_odd = request[0] in ("ZSCAN", "SSCAN", "HSCAN") and request[2:] and request[2] in ("", b"", "-1", b"-1")
    return bool(is_odd) and "invalid cursor" in repr(theirs)


def _match_any_errors(names: str) -> DifferenceMatcher:
    """Return a matcher for two different errors from one of the commands `names`, which validate in a different order."""
    wanted = names.split()
    return lambda request, theirs, ours: request[0] in wanted and theirs.kind == ours.kind == "-"


KNOWN_DIFFERENCES: dict[str, list[DifferenceMatcher]] = {
    "redis": [
        _match_reply_texts("ZRANK ZREVRANK", "wrong number of arguments", "syntax error"),  # WITHSCORE since 7.2
        _match_reply_texts("XREAD XREADGROUP", "ERR Unbalanced XREAD list", "ERR Unbalanced 'xread"),
        _match_reply_texts("", "timeout is negative", "timeout is out of range"),
        _match_reply_texts("SORT SORT_RO", "x00", ""),  # the real servers compare with strcoll(), which stops at a NUL
        _match_reply_texts("SORT SORT_RO", "", "x00"),
        _match_reply_texts("GEOPOS", "179.99", "'180'"),  # converting an infinite score to a position is undefined in C
        _match_any_errors("BITCOUNT BITPOS"),
        _match_reply_texts("BITCOUNT", "syntax error", ":b'"),  # like Valkey, we accept a start without an end
        # since 7.2, arguments are validated even if the key is missing
        _match_reply_texts("BITCOUNT BITPOS", ":b'", "ERR "),
    ],
    "valkey": [
        # Valkey uses different error texts, and validates the arguments before the key's type.
        _match_any_errors("HEXPIREAT HPEXPIREAT HEXPIRETIME HPEXPIRETIME HPERSIST HGETDEL HSETEX HGETEX"),
        _match_reply_texts(
            "GEOSEARCH GEOSEARCHSTORE GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO", "does not exist", "could not decode"
        ),
        _match_reply_texts("BITCOUNT", "not an integer", "syntax error"),  # an invalid start without an end, as in Redis
        _match_reply_texts("MULTI", "not allowed inside", "can not be nested"),
        _match_reply_texts("MSETEX", "or out of range", "invalid numkeys value"),
        _match_reply_texts("MSETEX", "syntax error", "wrong number of key-value pairs"),
        *[
            _match_reply_texts("GETEX", "ERR ", ours) for ours in ("_b''", "$None", "WRONGTYPE")
        ],  # Valkey validates the expiry first
        _match_reply_texts("SORT SORT_RO", "can't be converted", "*["),  # "" and NUL are 0 to strtod()
        _match_reply_texts("SORT SORT_RO", "x00", ""),
        _match_reply_texts("SORT SORT_RO", "", "x00"),
        _match_reply_texts("GEOPOS", "179.99", "'180'"),  # converting an infinite score to a position is undefined in C
        _match_reply_texts("ZSCAN SSCAN HSCAN", "invalid cursor", "'0'"),
        _is_odd_cursor_refused,
    ],
    "redis8": [
        _is_odd_cursor_refused,
        # Like Valkey, we accept a start without an end.
        lambda request, theirs, ours: request[0] == "BITCOUNT" and len(request) == 3 and "not an integer" not in repr(ours),
        _match_reply_texts("XREAD XREADGROUP", "an ID, '+', or '$'", "an ID or '$'"),
        _match_reply_texts("SORT SORT_RO", "can't be converted", "*["),
        _match_reply_texts("SORT SORT_RO", "x00", ""),
        _match_reply_texts("SORT SORT_RO", "", "x00"),
    ],
}
"""How each server differs from Redis 7.2, our reference. The tables for each data type cover these cases individually."""


def _shrink_sequence(runner: SequenceRunner, requests: list[Request], settings: dict[str, str]) -> list[Request]:
    """Return `requests` without those that are not needed to reproduce the difference."""
    step = len(requests) // 2
    while step:
        index = 0
        while index < len(requests):
            fewer = requests[:index] + requests[index + step :]
            failed_after = runner.find_first_difference(fewer, settings) if fewer else None
            if failed_after is None:
                index += step
            else:
                requests = fewer[:failed_after]
        step //= 2
    runner.find_first_difference(requests, settings)
    return requests


def _choose_encoding_limits(rng: random.Random, kind: str) -> dict[str, str]:
    """Return either no settings or encoding limits low enough for a few requests to exceed them."""
    small = rng.random() < 0.5
    names = ["hash_max_listpack_entries", "zset_max_listpack_entries", "set_max_intset_entries"]
    names += [] if kind == "redis" else ["set_max_listpack_entries"]
    return dict.fromkeys(names, "5") | {"list_max_listpack_size": "4"} if small else {}


def test_generated_sequences_match(oracle: Oracle) -> None:
    _compare_sequences(oracle, EXAMPLES)


def test_generated_sequences_match_redis_8(redis8: Oracle) -> None:
    _compare_sequences(redis8, EXAMPLES)


def _compare_sequences(oracle: Oracle, examples: int) -> None:
    """Run `examples` random sequences, and fail with a minimized one at the first difference."""
    runner = SequenceRunner(oracle)
    for example in range(examples):
        rng = random.Random(f"{SEED} {oracle.kind} {oracle.protocol} {example}")
        settings = _choose_encoding_limits(rng, oracle.kind)
        runner.newer = oracle.kind == "redis8" or (oracle.kind == "valkey" and example % 2 == 1)
        requests = generate_sequence(rng, STEPS, oracle.kind if runner.newer else "")
        failed_after = runner.find_first_difference(requests, settings)
        if failed_after is not None:
            first = runner.difference
            steps_text = "\n  ".join(
                " ".join(map(repr, request)) for request in _shrink_sequence(runner, requests[:failed_after], settings)
            )
            pytest.fail(f"seed {SEED}, example {example}, {settings}:\n  {steps_text}\n{runner.difference or first}")
    oracle.send_to_both("DISCARD")
