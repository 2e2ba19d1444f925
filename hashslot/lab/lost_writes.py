"""Counts lost acknowledged writes while the lab runs, with the checker of `hashslot verify`. Performs I/O: sockets.

Sixteen writers, spread evenly over the slots, each append unique numbers to a list without retries. A writer does one
thing at a time, so each of its reads is the *final read* that the checker needs. A write that was read back can still be
lost in a later failover, so a writer rereads its last two lists every two seconds, and after every failure.

Memory and CPU use are bounded because older lists are deleted. A write is checked for at least a minute.
`hashslot experiment` instead keeps all lists of its short run, and reads them once at the end. It also adds a writer
for each shard that has none.

An evicted list looks like a lost one. So the writers pause while nodes evict keys, and then begin new lists.
"""

import asyncio
import random
import secrets
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Sequence
from itertools import count

from msgspec import Struct

from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.sampler import KEY_TTL_S, PREFIX
from hashslot.verify.checker import Anomaly, check_history
from hashslot.verify.history import Action, Operation, Outcome
from hashslot.verify.workload import HASH_TAGS, RoutingClient, parse_value

LIST_LENGTH = 256
RETAINED_LISTS = 2
_WRITE_INTERVAL_S = 0.25
_CHECK_INTERVAL_S = 2.0
_MAX_LIST_AGE_S = KEY_TTL_S / 2
"""An older list is no longer checked, so that its expiry is not mistaken for a loss."""


class _CheckedList(Struct):
    """The appends to one key that may have taken effect, and the acknowledged ones that the last read lacked."""

    key: str
    created_s: float
    appends: list[Operation] = []
    has_ttl: bool = False
    lost: list[Operation] = []


class CheckedWriter:
    """Appends to the lists of one hash tag, and checks them.

    Attributes:
        acknowledged: The number of acknowledged appends, by the address of the node that acknowledged them.
        served_s: The monotonic time at which each node last acknowledged an append.
        checked_s: The monotonic time at which the last complete check began.
    """

    def __init__(self, client: RoutingClient, key_prefix: str) -> None:
        """Prepare to detect lost writes by appending to lists through `client` and reading them back.

        Each list's key is `key_prefix`, which must have a hash tag, followed by a number.
        """
        self._client = client
        self._keys = (f"{key_prefix}{number}" for number in count())
        self._values = count(1)
        self._lists: deque[_CheckedList] = deque()
        self._lost_in_deleted_lists = 0
        self.acknowledged = Counter[Address]()
        self.served_s: dict[Address, float] = {}
        self.checked_s = 0.0

    @property
    def lost(self) -> int:
        """The number of acknowledged appends that were missing when their list was last read."""
        return self._lost_in_deleted_lists + sum(len(item.lost) for item in self._lists)

    def list_appends(self) -> list[Operation]:
        """Return the appends to the retained lists that may have taken effect."""
        return [append for item in self._lists for append in item.appends]

    def list_keys(self) -> list[str]:
        """Return the keys of the retained lists."""
        return [item.key for item in self._lists]

    def list_lost_appends(self) -> list[Operation]:
        """Return the acknowledged appends to the retained lists that were missing when those were last read."""
        return [append for item in self._lists for append in item.lost]

    async def append(self, *, wait: int = 0, keeps_all: bool = False) -> bool:
        """Try once to RPUSH a new value to the current test list, and return whether the write was acknowledged.

        With `wait`, that many replicas must also confirm it. With `keeps_all`, no older list is deleted.
        """
        if not self._lists or len(self._lists[-1].appends) == LIST_LENGTH:
            if len(self._lists) == RETAINED_LISTS and not keeps_all:
                await self._delete_oldest_list()
            self._lists.append(_CheckedList(next(self._keys), time.monotonic()))
        current, value, start_s = self._lists[-1], next(self._values), time.monotonic()
        outcome, length, address = await self._client.execute((Action.APPEND.value, current.key, value))
        if wait and outcome is Outcome.OK and not await self._client.wait_for_replicas(address, wait):
            outcome = Outcome.UNKNOWN
        if outcome is not Outcome.REFUSED:
            current.appends.append(Operation(Action.APPEND, current.key, outcome, start_s, time.monotonic(), value))
        if outcome is not Outcome.OK:
            return False
        self.acknowledged[address] += 1
        self.served_s[address] = time.monotonic()
        if length == 1 or not current.has_ttl:  # A list that was lost entirely has just been created again.
            current.has_ttl = (await self._client.execute(("EXPIRE", current.key, KEY_TTL_S)))[0] is Outcome.OK
        return True

    async def check(self) -> bool:
        """Read the retained lists and update `lost`. Return whether all reads succeeded."""
        began_s = time.monotonic()
        while self._lists and began_s - self._lists[0].created_s > _MAX_LIST_AGE_S:
            await self._delete_oldest_list()
        for item in self._lists:
            outcome, reply, _ = await self._client.execute((Action.READ_LIST.value, item.key, 0, -1))
            if outcome is not Outcome.OK:
                return False
            read_s = time.monotonic() + 0.001  # After the last append, even on a clock with a coarse resolution.
            read = Operation(Action.READ_LIST, item.key, outcome, read_s, read_s, elements=list(map(parse_value, reply)))
            violations = check_history([*item.appends, read])
            item.lost = [violation.evidence[0] for violation in violations if violation.anomaly is Anomaly.LOST]
        self.checked_s = began_s
        return True

    def abandon_lists(self) -> None:
        """Stop checking the current lists, which later expire, and reset the count of lost writes."""
        self._lists, self._lost_in_deleted_lists = deque(), 0

    async def _delete_oldest_list(self) -> None:
        """Stop checking the oldest list and delete it. If that fails, its TTL removes it."""
        oldest = self._lists.popleft()
        self._lost_in_deleted_lists += len(oldest.lost)
        await self._client.execute(("DEL", oldest.key))

    def close(self) -> None:
        """Close the connections."""
        self._client.close()


class LostWriteCounter:
    """Runs the writers, and sums up their results."""

    def __init__(self, access: ConnectOptions, prefix: str = PREFIX) -> None:
        """Create the clients that detect lost writes by reading their writes back. They log in with `access`.

        Their keys begin with `prefix`. Call `set_members` and then `run` to start them.
        """
        self._addresses: list[Address] = []
        self._lost_in_abandoned_lists = 0
        self._access, self._prefix = access, prefix
        self._run_id = secrets.token_hex(4)  # Another lab may use the same cluster.
        self._tags = choose_hash_tags()
        self._writers = list(map(self._create_writer, self._tags))

    def _create_writer(self, tag: int) -> CheckedWriter:
        """Return a writer for the slot of the hash tag `tag`."""
        client = RoutingClient(self._addresses, self._access, random.Random())
        return CheckedWriter(client, f"{self._prefix}check:{{{tag}}}:{self._run_id}:")

    @property
    def lost(self) -> int:
        """The number of acknowledged writes that are known to be lost."""
        return self._lost_in_abandoned_lists + sum(writer.lost for writer in self._writers)

    def abandon_lists(self, lost: int) -> None:
        """Stop checking the current lists for lost writes, because they may have been evicted.

        Counting continues from `lost`, the number of writes that were lost before evictions began.
        """
        self._lost_in_abandoned_lists = lost
        for writer in self._writers:
            writer.abandon_lists()

    @property
    def acknowledged(self) -> Counter[Address]:
        """The number of acknowledged writes, by the address of the node that acknowledged them."""
        return sum((writer.acknowledged for writer in self._writers), Counter())

    @property
    def checked_s(self) -> float:
        """The monotonic time since which every writer has read its lists back to check for lost writes."""
        return min(writer.checked_s for writer in self._writers)

    def get_served_s(self, address: Address) -> float:
        """Return the monotonic time at which the node at `address` last acknowledged a write, or 0."""
        return max(writer.served_s.get(address, 0.0) for writer in self._writers)

    def set_members(self, addresses: Collection[Address]) -> None:
        """Make `addresses` the nodes that a writer tries when it does not know the owner of its slot."""
        self._addresses[:] = addresses

    async def run(self, is_enabled: Callable[[], bool]) -> None:
        """Detect lost writes by appending values and reading them back while `is_enabled()` is true, until cancelled."""
        await asyncio.gather(*(self._run_writer(writer, is_enabled) for writer in self._writers))

    async def write(self, rate: float, wait: int, stop: asyncio.Event, get_owners: Callable[[], Sequence[str]]) -> None:
        """Append up to `rate` values per second until `stop` is set, and read none back. `wait` is as for `append`.

        `get_owners` returns the current owner of each slot. Each of those gets a writer.
        """

        async def write_steadily(writer: CheckedWriter, due_s: float) -> None:
            """Make `writer` append from `due_s` on. It does not make up for the time that it has waited for a reply."""
            while not stop.is_set():
                if (wait_s := due_s - time.monotonic()) > 0:
                    await asyncio.sleep(min(wait_s, _WRITE_INTERVAL_S))
                    continue
                await writer.append(wait=wait, keeps_all=True)
                due_s = max(due_s + len(self._writers) / rate, time.monotonic())

        started = 0
        owners: Sequence[str] = ()
        async with asyncio.TaskGroup() as tasks:
            while not stop.is_set():
                if get_owners() is not owners:
                    owners = get_owners()
                    self._tags += choose_missing_tags(self._tags, owners)
                    self._writers += map(self._create_writer, self._tags[len(self._writers) :])
                new, started = self._writers[started:], len(self._writers)
                random.shuffle(new)  # In the order of their slots, the writers of a shard would write in bursts.
                for index, writer in enumerate(new):
                    tasks.create_task(write_steadily(writer, time.monotonic() + index / rate))
                await asyncio.sleep(_WRITE_INTERVAL_S)

    async def check(self, since_s: float) -> bool:
        """Read back the lists that have not been read since the time `since_s`, and return whether that succeeded."""
        return all(await asyncio.gather(*(writer.check() for writer in self._writers if writer.checked_s < since_s)))

    def list_appends(self) -> list[Operation]:
        """Return all writers' appends that may have taken effect."""
        return [append for writer in self._writers for append in writer.list_appends()]

    def list_keys(self) -> list[str]:
        """Return the keys of all writers' retained lists."""
        return [key for writer in self._writers for key in writer.list_keys()]

    def list_lost_appends(self) -> list[Operation]:
        """Return all writers' acknowledged appends that the last check did not find."""
        return [append for writer in self._writers for append in writer.list_lost_appends()]

    def close(self) -> None:
        """Close the writers' connections."""
        for writer in self._writers:
            writer.close()

    async def _run_writer(self, writer: CheckedWriter, is_enabled: Callable[[], bool]) -> None:
        """Make `writer` append values and periodically read them back while `is_enabled()` is true, until cancelled.

        After a failure it appends nothing until a read succeeds, so that an outage does not displace earlier writes.
        """
        has_failed = False
        try:
            while True:
                await asyncio.sleep(_WRITE_INTERVAL_S * random.uniform(0.5, 1.5))
                if not is_enabled():
                    continue
                if has_failed or time.monotonic() - writer.checked_s > _CHECK_INTERVAL_S:
                    has_failed = not await writer.check()
                has_failed = has_failed or not await writer.append()
        finally:
            writer.close()


def choose_hash_tags() -> list[int]:
    """Return one hash tag for each of `HASH_TAGS` equal parts of the slots, so that every large shard gets a writer."""
    part_size = SLOT_COUNT // HASH_TAGS
    return [next(tag for tag in count() if key_slot(b"%d" % tag) // part_size == part) for part in range(HASH_TAGS)]


def choose_missing_tags(tags: Collection[int], owners: Sequence[str]) -> list[int]:
    """Return a hash tag for each of the slots' `owners` that has none of `tags`. A slot without an owner has ""."""
    missing = set(owners) - {owners[key_slot(b"%d" % tag)] for tag in tags} - {""}
    return [next(tag for tag in count() if owners[key_slot(b"%d" % tag)] == owner) for owner in sorted(missing)]
