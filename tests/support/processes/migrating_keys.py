"""Fill the slots that a migration will move with keys, and check them afterwards."""

from collections.abc import Sequence
from typing import Any

from redis.crc import key_slot

from tests.support.processes.servers import ServerProcess

SLOTS = (0, 2730)


def find_migrating_keys(count: int) -> list[bytes]:
    """Return the first `count` key names that hash to the migrating slots."""
    names: list[bytes] = []
    number = 0
    while len(names) < count:
        name = b"key:%d" % number
        number += 1
        if SLOTS[0] <= key_slot(name) <= SLOTS[1]:
            names.append(name)
    return names


def get_expected_value(name: bytes) -> bytes:
    return b"value of " + name[4:]


def group_by_slot(names: Sequence[bytes]) -> dict[int, list[bytes]]:
    found: dict[int, list[bytes]] = {}
    for name in names:
        found.setdefault(key_slot(name), []).append(name)
    return found


def fill(node: ServerProcess, slots: dict[int, list[bytes]]) -> None:
    """Store the expected value of every key in `slots` on `node`."""
    pipe = node.client.pipeline(transaction=False)
    for number, names in enumerate(slots.values()):
        pipe.mset({name: get_expected_value(name) for name in names})
        if number % 50 == 49:
            pipe.execute()
    pipe.execute()


def count_wrong_keys(client: Any, slots: dict[int, list[bytes]]) -> int:
    """Return how many keys in `slots` are missing or have the wrong value."""
    wrong = 0
    for names in slots.values():
        found = client.mget(names)
        wrong += sum(value != get_expected_value(name) for name, value in zip(names, found, strict=True))
    return wrong
