"""Write keys to the current owners of their slots. Performs I/O.

Each key is sent with RESTORE and without REPLACE, so the owner itself decides atomically whether it exists, and a restore
can be repeated. To replace such a key, it is sent a second time. A key that has expired replaces one too: an expiry time in
the past deletes it.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import repeat, zip_longest
from typing import Any

from hashslot.admin.remote.connection import AdminConnection, CommandArg, ErrorReply
from hashslot.admin.remote.primaries import TRANSIENT_ERRORS
from hashslot.admin.restoring.inspector import KeyInspector, PendingKey, PendingTable
from hashslot.admin.restoring.large_keys import LargeKey
from hashslot.admin.restoring.payloads import build_refusal, convert_value, is_payload_rejection
from hashslot.admin.restoring.room import EvictionGuard
from hashslot.admin.restoring.tally import LiveKeys, RestoreTally
from hashslot.cluster.slots import key_slot
from hashslot.node.persistence.payload import wrap_encoded_value
from hashslot.node.persistence.raw_values import KeyBatch, RawValue
from hashslot.node.persistence.records import KeyRecord
from hashslot.node.protocol.resp import encode_request

_MAX_THREADS = 16
_NO_VALUE = RawValue(b"\0\0", 2)


class KeyWriter:
    """Restores keys to the primaries of `inspector`. An existing key stays unless `replaces` is set.

    With `expects_existing`, a key is sent with REPLACE at once, and counts as existing.
    """

    def __init__(self, inspector: KeyInspector, *, replaces: bool = False, expects_existing: bool = False) -> None:
        self._inspector, self._primaries, self._replaces = inspector, inspector.primaries, replaces
        self._expects_existing = expects_existing
        self._guard = EvictionGuard()
        self._large_key: LargeKey | None = None
        start_ms = inspector.earliest_now_ms
        self.tally = RestoreTally(LiveKeys(start_ms), LiveKeys(start_ms))

    def write_all(self, batches: Iterable[KeyBatch]) -> None:
        """Restore the keys of `batches`, which a `RawRdbReader` has read. A value that lacks its last piece is left out.

        Raises: AdminError if a node fails, refuses all writes or runs out of room, or a slot has no settled owner in time.
        """
        try:
            with ThreadPoolExecutor(_MAX_THREADS) as pool:
                for batch in batches:
                    prepared = self._inspector.prepare(batch, self.tally.refused)
                    self.tally.expired += len(prepared.expired)
                    whole = self._write_tables(prepared.tables, pool)
                    for pending in prepared.keys:
                        pending.replaces = self._expects_existing
                        if pending.value.is_first and pending.value.is_last:
                            whole.append(pending)
                        elif not self._write_piece(pending):
                            prepared.expired.append((pending.record.db, pending.record.key))
                    self._write_whole_keys(whole + self._list_deletions(prepared.expired), pool)
        finally:
            self._abandon_large_key()
        self._guard.require_no_evictions()

    def _list_deletions(self, names: list[tuple[int, bytes]]) -> list[PendingKey]:
        """Return the requests that delete the expired keys `names`, if existing keys are to be replaced."""
        records = [build_deletion(db, key) for db, key in names if self._replaces and self._inspector.has_database(key, db)]
        return [PendingKey(record, _NO_VALUE, key_slot(record.key), 1, replaces=True) for record in records]

    def _write_tables(self, tables: list[PendingTable], pool: ThreadPoolExecutor) -> list[PendingKey]:
        """Offer `tables` to their owners once, in parallel, and return the keys that have no final result yet."""
        unsent: list[PendingKey] = []
        by_owner: defaultdict[AdminConnection, list[PendingTable]] = defaultdict(list)
        for pending in tables:
            by_owner[pending.owner].append(pending)
        for one_of_each_owner in zip_longest(*by_owner.values()):
            sent = []
            for pending in filter(None, one_of_each_owner):
                if self._guard.has_room_for(pending):
                    sent.append((pending, pool.submit(_send_table, pending)))
                else:
                    unsent += pending.list_keys()
            for pending, future in sent:
                replies = future.result()
                if replies.count(b"OK") == len(replies):
                    self._count_restored(pending.table.db, pending.table.expiry_times_ms)
                else:
                    self._handle_replies(pending.owner, pending.list_keys(), replies, unsent)
        return unsent

    def _write_whole_keys(self, unsent: list[PendingKey], pool: ThreadPoolExecutor) -> None:
        """Restore the keys in `unsent` on their owners in parallel, retrying until each key has a final result."""
        retries = self._primaries.plan_retries()
        while unsent:
            owners = self._primaries.owners
            by_owner: defaultdict[AdminConnection | None, list[PendingKey]] = defaultdict(list)
            database = unsent[0].record.db
            later: list[PendingKey] = []
            for pending in unsent:
                (by_owner[owners[pending.slot]] if pending.record.db == database else later).append(pending)
            unsent = by_owner.pop(None, [])
            obstacle = f"no node owns slot {unsent[0].slot}" if unsent else ""
            sent = [(owner, own, pool.submit(self._send, owner, own)) for owner, own in by_owner.items() if owner]
            for owner, own, replies in sent:
                obstacle = self._handle_replies(owner, own, replies.result(), unsent) or obstacle
            unsent += later
            if obstacle:
                self._primaries.wait_for_change(obstacle, retries)

    def _send(self, owner: AdminConnection, own: list[PendingKey]) -> list[Any]:
        """Restore the keys in `own` on the server `owner`, and return one reply per key. They must share a database."""
        replies: list[Any] = []
        while rest := own[len(replies) :]:
            count = self._guard.count_fitting(owner, rest)
            replies += owner.execute_many(map(_build_request, rest[:count]), own[0].record.db)
        return replies

    def _handle_replies(
        self, owner: AdminConnection, own: list[PendingKey], replies: list[Any], unsent: list[PendingKey]
    ) -> str:
        """Count the outcome of each key in `own` from its RESTORE reply, or append the key to `unsent` for another attempt.

        Returns the description of a transient error, which the caller should wait out before it retries, or "".

        Raises: AdminError if an error does not concern one key alone.
        """
        obstacle, restored = "", []
        for pending, reply in zip(own, replies, strict=True):
            if not isinstance(reply, ErrorReply):
                if not pending.replaces:
                    restored.append(pending.gone_ms)
                elif pending.value is not _NO_VALUE:
                    self._count_existing(pending.record, pending.gone_ms)
            elif reply.text.startswith("BUSYKEY") and not self._replaces:
                self._count_existing(pending.record, pending.gone_ms)
            elif reply.text.startswith("BUSYKEY"):
                pending.replaces = True
                unsent.append(pending)
            elif reply.text.startswith(TRANSIENT_ERRORS):
                unsent.append(pending)
                obstacle = f"{owner.host} replies {reply.text}"
            elif is_payload_rejection(reply):
                self._handle_rejection(owner, pending, unsent)
            else:
                raise build_refusal(owner, "RESTORE", reply)
        self._count_restored(own[0].record.db, restored)
        return obstacle

    def _handle_rejection(self, owner: AdminConnection, pending: PendingKey, unsent: list[PendingKey]) -> None:
        """Append `pending`, whose payload `owner` cannot read, to `unsent` in another form, or else count it as refused."""
        if pending.conversions is None:
            pending.conversions = convert_value(pending.value.encoded)
        pending.payload = next(pending.conversions, None)
        if pending.payload is not None:
            unsent.append(pending)
            return
        for keys in (self.tally.refused, self.tally.unreadable):
            keys.add(pending.record.key, f"{owner.host} cannot read its value")

    def _write_piece(self, piece: PendingKey) -> bool:
        """Send one `piece` of a large key, and count the key after the last. Return False if it has expired by then."""
        if piece.value.is_first:
            self._abandon_large_key()
            self._large_key = LargeKey(self._primaries, piece, replaces=self._replaces)
        large_key = self._large_key
        assert large_key is not None
        if not large_key.is_kept:
            self._guard.count_fitting(large_key.owner, [piece])
        large_key.add(piece)
        if not piece.value.is_last:
            return True
        if not (is_alive := large_key.finish()):
            self.tally.expired += 1
        elif large_key.existed:
            self._count_existing(piece.record, large_key.gone_ms)
        else:
            self._count_restored(piece.record.db, [large_key.gone_ms])
        self._large_key = None
        return is_alive

    def _abandon_large_key(self) -> None:
        """Delete the pieces of a large key that will not be completed."""
        if self._large_key is not None:
            self._large_key.abandon()
            self._large_key = None

    def _count_restored(self, database: int, gone_times_ms: Sequence[int | None]) -> None:
        """Add restored keys of `database` to the tally. `gone_times_ms` has the expiry time of each, or None or 0."""
        self.tally.restored += len(gone_times_ms)
        self.tally.restored_keys.add(database, gone_times_ms)

    def _count_existing(self, record: KeyRecord, gone_ms: int | None) -> None:
        """Count the key of `record` as already present on the target. `gone_ms` is its expiry time, or None."""
        self.tally.existing.add(record.key)
        self.tally.existing_keys.add(record.db, [gone_ms])


def build_deletion(database: int, key: bytes) -> KeyRecord:
    """Return a record that makes a replacing `KeyWriter` delete `key`."""
    return KeyRecord(database, key, _NO_VALUE, 1)


def _send_table(pending: PendingTable) -> list[Any]:
    """Restore the keys of `pending` on their owner, with their original expiry times, and return one reply per key."""
    table = pending.table
    expiry_times = [b"%d" % expire_ms if expire_ms else b"0" for expire_ms in table.expiry_times_ms]
    requests = zip(repeat(b"RESTORE"), table.keys, expiry_times, table.payloads, repeat(b"ABSTTL"))
    return pending.owner.execute_many(requests, table.db, _encode_natively)


def _encode_natively(requests: Sequence[Sequence[bytes]]) -> bytes:
    """Return `requests` as one pipeline, in about half the time that hiredis needs."""
    return b"".join(map(encode_request, requests))


def _build_request(pending: PendingKey) -> tuple[CommandArg, ...]:
    """Return the RESTORE request for `pending`, which keeps the key's original expiry time."""
    record, payload = pending.record, pending.payload or wrap_encoded_value(pending.value.encoded)
    if record.expire_ms is None:
        request: tuple[CommandArg, ...] = (b"RESTORE", record.key, b"0", payload)
    else:
        request = (b"RESTORE", record.key, b"%d" % record.expire_ms, payload, b"ABSTTL")
    return (*request, b"REPLACE") if pending.replaces else request
