"""Send the keys of a discarded set to the current owners of their slots. Performs I/O.

Each key is sent with RESTORE, without REPLACE, so the owner itself decides atomically that an existing key stays. The file
is read twice, because its checksum comes last and no key of a damaged file may be restored.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterator

from msgspec import Struct, field

from hashslot.admin.connection import AdminError, CommandArg, ErrorReply
from hashslot.admin.discarded_sets import read_file
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.cluster.admin.discarded import StoredSet
from hashslot.cluster.discarded_keys import FOOTER_BYTES
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import BAD_DATA, MAX_STRING, WRONG_FOOTER, dump, fallback_rdb_version
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import KeyRecord

_CHECKSUM_BYTES = 8
_KEYS_PER_BATCH = 1000
_RETRY_S = 0.2
_TRANSIENT_ERRORS = ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING")
EXAMPLES_MAX = 5


class RestoreTally(Struct):
    """What has become of the keys of one set. `kept_examples` and `refusals` name the first few of their kind."""

    restored: int = 0
    kept: int = 0
    """Keys that the owner already had."""
    expired: int = 0
    refused: int = 0
    """Keys whose value the owner cannot store."""
    kept_examples: list[bytes] = field(default_factory=list)
    refusals: list[tuple[bytes, str]] = field(default_factory=list)


class _Attempt(Struct):
    """A key that has yet to be restored, with the RDB versions in which it has been serialized, the current one last."""

    record: KeyRecord
    versions: tuple[int, ...] = (RDB_VERSION_FIELD_EXPIRY,)
    payload: bytes = b""


class SetRestorer:
    """Restores one set. `tally` counts the keys so far."""

    def __init__(self, cluster: RemoteCluster, stored: StoredSet) -> None:
        """Prepare to restore `stored` into `cluster`."""
        self._cluster, self._stored = cluster, stored
        self.tally = RestoreTally()

    def is_file_intact(self) -> bool:
        """Read the set's whole file, and return whether its size and checksum are right. Raises: AdminError."""
        crc, tail, size = 0, b"", 0
        for data in read_file(self._cluster, self._stored, self._stored.record.size):
            size += len(data)
            data = tail + data
            crc, tail = crc64(data[:-_CHECKSUM_BYTES], crc), data[-_CHECKSUM_BYTES:]
        return size == self._stored.record.size and tail == crc.to_bytes(_CHECKSUM_BYTES, "little")

    def run(self, on_progress: Callable[[int], None]) -> None:
        """Restore all keys, and call `on_progress` with the number of keys in each batch that is done.

        Raises: AdminError if a node fails or refuses all writes, or if a slot has no settled owner in time.
        """
        for records in self._read_batches():
            attempts, deadline_s = list(map(_Attempt, records)), time.monotonic() + self._cluster.connect_options.timeout_s
            while attempts:
                attempts, obstacle = self._send(attempts)
                if obstacle and time.monotonic() > deadline_s:
                    raise AdminError(f"{obstacle}; run `check` and `fix`, and then this command again")
                if obstacle:
                    time.sleep(_RETRY_S)
                    self._cluster.refresh()
            on_progress(len(records))

    def _read_batches(self) -> Iterator[list[KeyRecord]]:
        """Yield the set's keys in batches. A value within which a partial file ends is left out."""
        reader = RdbReader()
        for data in read_file(self._cluster, self._stored, self._stored.record.size - FOOTER_BYTES):
            try:
                records = [record for record in reader.feed(data) if isinstance(record, KeyRecord)]
            except RdbError as error:
                raise AdminError(f"the set {self._stored.record.name} cannot be read: {error}") from None
            for start in range(0, len(records), _KEYS_PER_BATCH):
                yield records[start : start + _KEYS_PER_BATCH]

    def _send(self, attempts: list[_Attempt]) -> tuple[list[_Attempt], str]:
        """Send `attempts` to their owners. Return those to repeat, and what they wait for, or "" if they need not wait."""
        owners, now_ms = self._cluster.observed.owners, time.time_ns() // 1_000_000
        by_owner: dict[NodeId | None, list[_Attempt]] = defaultdict(list)
        for attempt in attempts:
            record = attempt.record
            attempt.payload = dump(record.value, SaveOptions(version=attempt.versions[-1]))
            if len(attempt.payload) > MAX_STRING:
                self._count_refusal(record.key, "its DUMP payload exceeds 512 MiB")
            else:
                by_owner[owners[key_slot(record.key)]].append(attempt)
        repeated = by_owner.pop(None, [])
        obstacle = f"no node owns slot {key_slot(repeated[0].record.key)}" if repeated else ""
        for owner, own in by_owner.items():
            assert owner is not None
            replies = self._cluster.connection_to(owner).execute_many(map(_build_request, own))
            for attempt, reply in zip(own, replies, strict=True):
                if not isinstance(reply, ErrorReply):
                    has_expired = (attempt.record.expire_ms or math.inf) <= now_ms  # The owner then replies OK too.
                    self.tally.expired += has_expired
                    self.tally.restored += not has_expired
                elif reply.text.startswith(_TRANSIENT_ERRORS):
                    repeated.append(attempt)
                    obstacle = f"{self._cluster.observed.display_name(owner)} replies {reply.text}"
                elif self._handle_error(owner, attempt, reply.text):
                    repeated.append(attempt)
        return repeated, obstacle

    def _handle_error(self, owner: NodeId, attempt: _Attempt, text: str) -> bool:
        """Count the error `text` with which `owner` answered `attempt`, or return True if another RDB version may work.

        Raises: AdminError if the error does not concern this key alone.
        """
        key, name = attempt.record.key, self._cluster.observed.display_name(owner)
        if text.startswith("BUSYKEY"):
            self.tally.kept += 1
            self.tally.kept_examples += [key][: EXAMPLES_MAX - len(self.tally.kept_examples)]
            return False
        if WRONG_FOOTER not in text and BAD_DATA not in text:
            raise AdminError(f"{name} refused RESTORE ({text}); remove the cause, and run this command again")
        version = fallback_rdb_version(attempt.payload[0])
        if version is None or version in attempt.versions:
            self._count_refusal(key, f"{name} does not support its type")
            return False
        attempt.versions += (version,)
        return True

    def _count_refusal(self, key: bytes, reason: str) -> None:
        """Count `key` as one that cannot be restored because of `reason`."""
        self.tally.refused += 1
        self.tally.refusals += [(key, reason)][: EXAMPLES_MAX - len(self.tally.refusals)]


def _build_request(attempt: _Attempt) -> tuple[CommandArg, ...]:
    """Return the RESTORE request for `attempt`, which keeps the key's original expiry time."""
    return "RESTORE", attempt.record.key, attempt.record.expire_ms or 0, attempt.payload, "ABSTTL"
