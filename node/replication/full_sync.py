"""One full sync: a single incremental snapshot, sent to all replicas that were waiting for it.

Replicas that support the `$EOF:` format get the bytes as they are produced, so nothing is stored. The others need the
length first, so their payload is spooled, and sent when the snapshot is complete.
"""

from collections.abc import Callable

from hashslot.node.dataset.rdb_saver import BYTES_PER_SLICE, KEYS_PER_SLICE
from hashslot.node.persistence.snapshot import IncrementalSnapshot
from hashslot.node.replication.connected_replica import ConnectedReplica, ReplicaPhase
from hashslot.node.replication.spool import Spool

CONGESTED_BYTES = 64 * 1024
"""The snapshot pauses while a replica has more than this many unsent bytes."""


class FullSync:
    """Sends one snapshot to a group of replicas. Call `step` until it returns False.

    `offset` is the replication offset of the snapshot. `on_sent` is called with each replica whose payload has been
    sent in full. `diskless` allows the `$EOF:` format (repl-diskless-sync), and `directory` is where the payload is
    spooled otherwise.
    """

    def __init__(
        self,
        snapshot: IncrementalSnapshot,
        replicas: list[ConnectedReplica],
        eof_mark: bytes,
        offset: int,
        on_sent: Callable[[ConnectedReplica], None],
        *,
        diskless: bool = True,
        directory: str | None = None,
    ) -> None:
        """Prepare a full sync: `step` will send `replicas` the RDB from `snapshot`, taken at replication `offset`.

        With `diskless`, replicas that support it get the RDB as it is produced, between two copies of `eof_mark`; the
        first copy is sent now. For the other replicas, the RDB is first written to a temporary file in `directory`.
        `on_sent` is called with each replica once it has been sent the whole RDB.
        """
        self.offset = offset
        self._snapshot = snapshot
        self._eof_mark = eof_mark
        self._on_sent = on_sent
        self._direct = [replica for replica in replicas if diskless and replica.capabilities.eof]
        self._spooled = [replica for replica in replicas if replica not in self._direct]
        self._spool = Spool(directory) if self._spooled else None
        self._position = 0
        for replica in self._direct:
            replica.client.send(b"$EOF:%b\r\n" % eof_mark)

    @property
    def replicas(self) -> list[ConnectedReplica]:
        """The replicas that have not yet been sent the whole RDB."""
        return self._direct + self._spooled

    def waiting_replicas(self) -> list[ConnectedReplica]:
        """Return the replicas that are waiting for the RDB to be written to its temporary file, and so need keepalives."""
        return [] if self._snapshot.finished else self._spooled

    def remove_replica(self, replica: ConnectedReplica) -> None:
        """Stop sending to a replica that has disconnected."""
        if replica in self._direct:
            self._direct.remove(replica)
        if replica in self._spooled:
            self._spooled.remove(replica)

    def congested_replicas(self) -> list[ConnectedReplica]:
        """Return the replicas that are receiving the RDB and have more than 64 KiB of unsent output,
        which pauses the sync.
        """
        receiving = self._spooled if self._snapshot.finished else self._direct
        return [replica for replica in receiving if replica.client.output_bytes > CONGESTED_BYTES]

    def step(self, now_ms: int) -> bool:
        """Produce and send the next part of the RDB, unless a replica has too much unsent output.

        Return True if this must be called again, or False once every replica has been served or has disconnected.
        """
        if not self._direct and not self._spooled:
            self.close()
            return False
        congested = self.congested_replicas()
        for replica in self.replicas:
            if replica not in congested:
                replica.progress_ms = now_ms
        if congested:
            return True
        if not self._snapshot.finished:
            self._distribute_chunk(self._snapshot.step(KEYS_PER_SLICE, BYTES_PER_SLICE))
            return True
        return self._send_spooled()

    def close(self) -> None:
        """Stop the snapshot, and delete the temporary file that holds the RDB, if there is one."""
        self._snapshot.close()
        if self._spool is not None:
            self._spool.close()
            self._spool = None

    def _distribute_chunk(self, data: bytes) -> None:
        """Send the RDB bytes `data` to the diskless replicas, and append them to the temporary file for the others.

        After the last bytes, call `on_sent` for the diskless replicas, and send the RDB's length to the others.
        """
        if self._spool is not None and self._spooled:
            self._spool.write(data)
        is_last = self._snapshot.finished
        for replica in self._direct:
            replica.client.send(data + self._eof_mark if is_last else data)
        if not is_last:
            return
        direct, self._direct = self._direct, []
        for replica in direct:
            replica.waits_for_ack = True
            self._on_sent(replica)
        if self._spool is not None:
            for replica in self._spooled:
                replica.phase = ReplicaPhase.SENDING
                replica.client.send(b"$%d\r\n" % self._spool.size)

    def _send_spooled(self) -> bool:
        """Send the next chunk of the RDB's temporary file to the replicas that are not diskless, and return True.

        At the end of the file, call `on_sent` for each, close the sync and return False.
        """
        assert self._spool is not None
        data = self._spool.read(self._position, BYTES_PER_SLICE)
        self._position += len(data)
        if data:
            for replica in self._spooled:
                replica.client.send(data)
            return True
        spooled, self._spooled = self._spooled, []
        for replica in spooled:
            self._on_sent(replica)
        self.close()
        return False
