"""Replace keys in a running cluster, each only if it still has a given state. Performs I/O.

A script compares and replaces, so no client's write can come between. It first sets and deletes a key whose value is the
undo's selection. In the AOF, that marks the rest of its transaction as part of this undo. The name of a key that needs no
change is pushed to that key, so that the AOF shows every key that the undo has dealt with.
"""

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from hashslot.admin.remote.connection import AdminConnection, CommandArg, ErrorReply
from hashslot.admin.remote.primaries import TRANSIENT_ERRORS, Primaries
from hashslot.admin.restoring.payloads import build_refusal, build_slot_key
from hashslot.admin.undo.private_data import MISSING, DumpedKey

_SCRIPT = """
local differing, is_blocked, is_marked = {}, {}, false
for i = 2, #KEYS do
  local group, sha1, expiry = unpack(ARGV, 5 * i - 8, 5 * i - 6)
  if sha1 ~= '' then
    local payload, found_expiry = redis.call('DUMP', KEYS[i]) or '', math.max(0, redis.call('PEXPIRETIME', KEYS[i]))
    if redis.sha1hex(payload) ~= sha1 or found_expiry ~= tonumber(expiry) then
      is_blocked[group] = true
      table.insert(differing, {KEYS[i], payload, found_expiry})
    end
  end
end
for i = 2, #KEYS do
  local group, sha1, _, payload, expiry = unpack(ARGV, 5 * i - 8, 5 * i - 4)
  if not is_blocked[group] then
    if not is_marked then
      is_marked = redis.call('SET', KEYS[1], ARGV[1]) and redis.call('DEL', KEYS[1])
    end
    if sha1 == '' then
      redis.call('RPUSH', KEYS[1], KEYS[i])
      redis.call('DEL', KEYS[1])
    elseif payload == '' then
      redis.call('DEL', KEYS[i])
    else
      redis.call('RESTORE', KEYS[i], expiry, payload, 'REPLACE', 'ABSTTL')
    end
  end
end
return differing
"""
_SCRIPT_BYTES = 1 << 16
"""A call of the script takes no further group beyond this size, so that the node soon serves its clients again."""
_BYTES_PER_KEY = 256


class Replacement(NamedTuple):
    """A key with the state that it must have, and its new one. Without a change, it is only named in the AOF."""

    key: bytes
    expected: DumpedKey = MISSING
    wanted: DumpedKey = MISSING


Group = list[Replacement]
"""Keys of one slot, of which either all are replaced or none."""


def replace_groups(
    primaries: Primaries, groups: Iterable[tuple[int, list[Group]]], marker: bytes
) -> tuple[list[bytes], dict[bytes, DumpedKey]]:
    """Try once to replace the `groups` of each slot. Return the replaced keys, and the states that were not as expected.

    Raises: AdminError if a node fails or refuses.
    """
    calls: defaultdict[AdminConnection | None, list[tuple[int, list[Group]]]] = defaultdict(list)
    for slot, own in groups:
        calls[primaries.owners[slot]] += [(slot, part) for part in _split(own)]
    replaced, found, is_outdated = [], {}, None in calls
    for owner, own_calls in calls.items():
        replies = owner.execute_many([_build_request(*call, marker) for call in own_calls]) if owner else []
        for (_, part), reply in zip(own_calls, replies, strict=False):
            if not isinstance(reply, ErrorReply):
                found.update({key: DumpedKey(payload, expiry_ms) for key, payload, expiry_ms in reply})
                done = [group for group in part if not any(each.key in found for each in group)] if reply else part
                replaced += [each.key for group in done for each in group]
            elif reply.text.startswith(TRANSIENT_ERRORS):
                is_outdated = True
            else:
                assert owner is not None
                raise build_refusal(owner, "EVAL", reply)
    if is_outdated:
        primaries.refresh()
    return replaced, found


def _split(groups: Sequence[Group]) -> Iterator[list[Group]]:
    """Yield `groups` in parts, one for each call of the script."""
    part, size = [], 0
    for group in groups:
        part.append(group)
        for each in group:
            size += _BYTES_PER_KEY + len(each.expected.payload) + len(each.wanted.payload)
        if size > _SCRIPT_BYTES or group is groups[-1]:
            yield part
            part, size = [], 0


def _build_request(slot: int, groups: Sequence[Group], marker: bytes) -> list[CommandArg]:
    """Return the call of the script for `groups` of `slot`."""
    keys, arguments = [build_slot_key(slot)], list[CommandArg]()
    for number, group in enumerate(groups):
        for key, expected, wanted in group:
            keys.append(key)
            sha1 = "" if expected == wanted else hashlib.sha1(expected.payload).hexdigest()
            arguments += number, sha1, expected.expiry_ms, *wanted
    return ["EVAL", _SCRIPT, len(keys), *keys, marker, *arguments]
