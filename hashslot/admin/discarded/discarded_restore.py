"""Send the keys of a discarded set to the current owners of their slots. Performs I/O.

The file is read twice, because its checksum comes last and no key of a damaged file may be restored.
"""

from collections.abc import Iterator

from hashslot.admin.byte_progress import Advance, show_progress
from hashslot.admin.discarded.discarded_sets import read_file
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.admin.restoring.inspector import KeyInspector, KeySurvey
from hashslot.admin.restoring.tally import RestoreTally
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.cluster.discarded_keys import FOOTER_BYTES
from hashslot.health.discarded import StoredSet
from hashslot.node.binary.crc64 import crc64
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.raw_values import KeyBatch, RawRdbReader
from hashslot.node.persistence.records import KeyRecord, RawKeyTable

_CHECKSUM_BYTES = 8


class SetRestorer:
    """Restores one set of `cluster`. All methods raise AdminError if a node fails or refuses a command."""

    def __init__(self, cluster: RemoteCluster, stored: StoredSet, inspector: KeyInspector) -> None:
        self._cluster, self.stored, self._inspector = cluster, stored, inspector
        self.is_intact = False

    def check(self, survey: KeySurvey) -> None:
        """Verify the size and checksum of the file of discarded keys, and store the result in `is_intact`.

        If the file is intact, its keys are added to `survey`, the dry run of the restore.
        """
        record = self.stored.record
        with show_progress(f"Checking {record.name}", 2 * record.size) as advance:
            crc, tail, size = 0, b"", 0
            for data in read_file(self._cluster, self.stored, record.size):
                size += len(data)
                advance(len(data))
                data = tail + data
                crc, tail = crc64(data[:-_CHECKSUM_BYTES], crc), data[-_CHECKSUM_BYTES:]
            self.is_intact = size == record.size and tail == crc.to_bytes(_CHECKSUM_BYTES, "little")
            if self.is_intact:
                for records in self._read_batches(advance):
                    self._inspector.add_to_survey(records, survey)

    def run(self) -> RestoreTally:
        """Write this set of discarded keys back to the cluster, skipping keys that exist. Return a tally of the results."""
        writer = KeyWriter(self._inspector)
        with show_progress(f"Restoring {self.stored.record.name}", self.stored.record.size) as advance:
            writer.write_all(self._read_batches(advance))
        return writer.tally

    def _read_batches(self, advance: Advance) -> Iterator[KeyBatch]:
        """Download the file of discarded keys from its node, and yield the keys in batches.

        `advance` receives the number of bytes read. An incomplete file may end in the middle of a value.
        """
        reader = RawRdbReader(uses_tables=True)
        for data in read_file(self._cluster, self.stored, self.stored.record.size - FOOTER_BYTES):
            try:
                records = reader.feed(data)
            except RdbError as error:
                raise AdminError(f"the set {self.stored.record.name} cannot be read: {error}") from None
            yield [record for record in records if isinstance(record, KeyRecord | RawKeyTable)]
            advance(len(data))
