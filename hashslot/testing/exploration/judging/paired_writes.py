"""Decides whether a write is damage unless a certain later write follows. No I/O.

Most writes need not be atomic, and on a cluster many cannot be. So a pair counts only if its first half holds, loses or
lists something. A record without its index entry, or an element in two collections, can still be repaired.
"""

import re
from contextlib import suppress
from typing import Literal

from hashslot.testing.exploration.recording import Request

Damage = Literal["leaked lock", "half-finished update", "dangling reference"]

_POPS = frozenset(
    ("lpop", "rpop", "blpop", "brpop", "lmpop", "blmpop", "spop", "zpopmin", "zpopmax", "bzpopmin", "bzpopmax")
)
_REMOVALS = frozenset(("srem", "zrem", "lrem", "hdel"))
_MEMBER_ADDITIONS = frozenset(("sadd", "zadd", "lpush", "rpush"))
_ADDITIONS = _MEMBER_ADDITIONS | {"hset", "hmset"}
DELETIONS = frozenset(("del", "unlink"))
_RECORD_WRITES = frozenset(("set", "setex", "psetex", "hset", "hmset", "json.set"))
_AMOUNTS = {"incrby": (2, 1), "decrby": (2, -1), "incrbyfloat": (2, 1), "hincrby": (3, 1), "hincrbyfloat": (3, 1)}
"""For each command that changes a number, the position of the amount, and its sign."""
_STEPS = {"incr": 1, "decr": -1}
_LOCK_NAME = re.compile(rb"(?<![a-z])(lock|mutex|semaphore|lease|permit)s?(?![a-z])", re.IGNORECASE)


def classify_pair(first: Request, later: Request, *, is_next: bool) -> Damage | None:
    """Return the damage that the write `first` does without the write `later`, or None if there is no evidence of any.

    `is_next` means that no other request comes between them.
    """
    if _releases(first, later):
        return "leaked lock"
    if len(first.arrived.queued) > 1:  # The transaction may account for its first command itself.
        return None
    if _stores_what_was_taken(first, later) or _is_transfer(first, later, is_next=is_next):
        return "half-finished update"
    if get_command(first) in _MEMBER_ADDITIONS and get_command(later) in _RECORD_WRITES and _names_record(first, later):
        return "dangling reference"
    if get_command(first) in DELETIONS and get_command(later) in _REMOVALS and _names_record(later, first):
        return "dangling reference"
    return None


def get_command(request: Request) -> str:
    """Return the command of `request` or, for a transaction, its first command."""
    return request.arrived.args[0].lower().decode(errors="replace")


def _releases(first: Request, later: Request) -> bool:
    """Return whether `first` takes a lock or a permit, and `later` gives it back."""
    if _is_same_number(first, later):
        is_histogram = get_command(first).startswith("h") and first.arrived.args[2].isdigit()
        return _has_opposite_amounts(first, later) and (takes_lock(first) or not is_histogram)
    return takes_lock(first) and any(state.key == first.arrived.key and not state.exists for state in later.keys)


def takes_lock(request: Request) -> bool:
    """Return whether `request` has written a key that is a lock, judging by the command or by the key's name."""
    key = request.arrived.key
    is_held = any(state.key == key and state.exists for state in request.keys)
    return is_held and (_is_exclusive(request) or _LOCK_NAME.search(key or b"") is not None)


def _is_exclusive(request: Request) -> bool:
    """Return whether `request` writes a key or a field only if that does not exist."""
    command = get_command(request)
    return command in ("setnx", "hsetnx") or (command == "set" and b"NX" in map(bytes.upper, request.arrived.args[3:]))


def _stores_what_was_taken(first: Request, later: Request) -> bool:
    """Return whether `first` takes elements away, and the write `later` is needed to account for that."""
    command = get_command(first)
    if command in _POPS:
        return True
    if command in _REMOVALS:
        return get_command(later) in _ADDITIONS and first.arrived.args[-1] in later.arrived.args[2:]
    return command in DELETIONS and get_command(later) in _ADDITIONS and first.arrived.key == later.arrived.key


def _is_transfer(first: Request, later: Request, *, is_next: bool) -> bool:
    """Return whether the writes move an amount between two numbers. Distant steps of 1 often match by chance."""
    is_related = is_next or abs(_read_amount(first)) != 1
    return is_related and _has_opposite_amounts(first, later) and not _is_same_number(first, later)


def _names_record(listing: Request, record: Request) -> bool:
    """Return whether the member that `listing` adds or removes is the key of `record`, or the ID at its end."""
    member = listing.arrived.args[-1]
    key = record.arrived.key or b""
    return key == member or key.endswith((b":" + member, b":{" + member + b"}"))


def _is_same_number(first: Request, later: Request) -> bool:
    """Return whether both requests add to the same string, or to the same field of a hash."""
    if first.arrived.key != later.arrived.key:  # The arguments have only the beginning of a long key.
        return False
    end = 3 if get_command(first).startswith("h") else 2
    return bool(_read_amount(first) and _read_amount(later)) and first.arrived.args[1:end] == later.arrived.args[1:end]


def _has_opposite_amounts(first: Request, later: Request) -> bool:
    """Return whether one request adds the amount that the other subtracts."""
    amount = _read_amount(first)
    return bool(amount) and _read_amount(later) == -amount


def _read_amount(request: Request) -> float:
    """Return the amount that `request` adds to a number, or 0 if it is another command."""
    command = get_command(request)
    with suppress(LookupError, ValueError):
        position, sign = _AMOUNTS[command]
        return sign * float(request.arrived.args[position])
    return _STEPS.get(command, 0)
