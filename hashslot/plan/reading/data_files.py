"""Turn RDB and AOF data into workload records, with the parsers that a node uses. No I/O."""

from collections.abc import Generator, Iterable, Iterator
from itertools import chain

from hashslot.node.binary.errors import RdbError
from hashslot.node.keyspace.database import Database
from hashslot.node.memory.sizes import estimate_key_size
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.plan.operations import find_command
from hashslot.plan.records import LoggedRequest, PlanError, SourceRecord, StoredKey

_KEY_OVERHEAD_BYTES = 24
"""The memory of a key besides its name and its value."""
_AOF_CLIENT = b"aof"


def parse_rdb(blocks: Iterator[bytes]) -> Generator[StoredKey | FunctionRecord, None, bytes]:
    """Yield the keys and function libraries of the RDB data in `blocks`, and return the rest of its last block.

    A key's TTL is the one that it had when the file was written. Its memory is what a hashslot node would need.

    Raises: PlanError if the data is corrupt.
    """
    database = Database(0, clustered=False)  # First, so that the reader builds values with the engine's own tables.
    reader, written_ms = RdbReader(relaxed=True), None
    try:
        while not reader.finished and (block := next(blocks, b"")):
            for record in reader.feed(block):
                if type(record) is KeyRecord:
                    memory = _measure_key(database, record)
                    ttl_ms = None if record.expire_ms is None or written_ms is None else record.expire_ms - written_ms
                    yield StoredKey(record.db, record.key, memory, record.value, ttl_ms)
                elif type(record) is FunctionRecord:
                    yield record
                elif type(record) is AuxField and record.name == b"ctime" and record.value.isdigit():
                    written_ms = int(record.value) * 1000
        reader.close()
    except RdbError as error:
        raise PlanError("its RDB data is corrupt", str(error)) from None
    return reader.leftover


def _measure_key(database: Database, record: KeyRecord) -> int:
    """Return the MEMORY USAGE of the RDB key `record`, measured by briefly storing it in the empty `database`."""
    keys = database.get_mapping(record.key)
    keys[record.key] = record.value
    memory = estimate_key_size(database, record.key)
    del keys[record.key]
    return memory


def parse_aof(blocks: Iterable[bytes], notes: list[str]) -> Iterator[LoggedRequest]:
    """Parse the AOF data in `blocks`, and yield each command with its database. SELECT itself is not yielded.

    If the last command is truncated, a note is appended to `notes`.

    Raises: PlanError if the data is corrupt.
    """
    parser, number, database, time_s = StreamParser(), 0, 0, None
    try:
        for block in blocks:
            parser.feed(block)
            while (parsed := parser.next_request()) is not None:
                args, raw = parsed
                if raw.startswith(b"#"):
                    time_s = float(raw[4:]) if raw.startswith(b"#TS:") else time_s
                    continue
                if not raw.startswith(b"*") or not args:
                    raise ProtocolError("expected the start of a command")
                if len(args) == 2 and args[0].lower() == b"select":
                    database = int(args[1])
                else:
                    number += 1
                    yield LoggedRequest(number, time_s, database, _AOF_CLIENT, args)
    except (ProtocolError, ValueError) as error:
        raise PlanError(f"it is corrupt after command {number:,}", str(error), "See `hashslot aof check`.") from None
    if parser.buffered_bytes:
        notes.append(f"it ends in the middle of command {number + 1:,}, which was left out")


def parse_rdb_and_aof(blocks: Iterator[bytes], notes: list[str]) -> Iterator[SourceRecord]:
    """Yield the records of an RDB file, and the commands that follow it if it is the preamble of an AOF."""
    rest = (yield from parse_rdb(blocks)) or next(blocks, b"")
    if rest.startswith((b"*", b"#")):
        yield from parse_aof(chain([rest], blocks), notes)


def convert_to_stored_keys(requests: Iterable[LoggedRequest]) -> Iterator[StoredKey]:
    """Yield a `StoredKey`, with an estimated size, for the key that each of `requests` creates.

    The requests come from the base file of an AOF, so they count as stored data and not as traffic.
    """
    for request in requests:
        command = find_command(request.args)
        if command is not None and len(request.args) >= command.min_args:
            for key in command.get_keys(request.args)[:1]:
                yield StoredKey(request.database, key, _KEY_OVERHEAD_BYTES + sum(map(len, request.args)))
