"""The one reader of workloads, for `hashslot plan`, the lab and the simulator. Performs I/O: files and sockets.

    source = WorkloadSource("shop.log.gz")
    for record in source.read():  # LoggedRequest, KeyCount, StoredKey, SlotLoads or FunctionRecord
        ...

A source is a MONITOR log, a key list, a request trace, an RDB file, a backup, an AOF (a file, its manifest or its
directory), saved slot statistics, or the address of a running server. Files may be compressed, and `-` is standard input.
The format is detected from the contents, and only a block of the input is in memory at a time.
"""

import codecs
import os
import re
from collections.abc import Callable, Iterator
from itertools import chain, islice
from pathlib import Path

from hashslot.admin.backup.manifest import MANIFEST_NAME
from hashslot.client.defaults import AUTH_VARIABLES
from hashslot.client.options import ConnectOptions
from hashslot.cluster.slots import expand_ranges
from hashslot.formats.addresses import is_server_address
from hashslot.formats.aof_files import has_checksums, list_aof_files
from hashslot.formats.input_file import STANDARD_INPUT
from hashslot.gossip.ids import NodeId
from hashslot.node.aof.file_format import CorruptAofError
from hashslot.node.text.encodings import refuse_wide_text
from hashslot.placement.slot_loads import SlotLoads
from hashslot.plan.options import DEFAULT_MONITOR_S
from hashslot.plan.reading.data_files import convert_to_stored_keys, parse_aof, parse_rdb_and_aof
from hashslot.plan.reading.files import read_blocks, read_verified_blocks, split_lines
from hashslot.plan.reading.key_list import read_key_list
from hashslot.plan.reading.live import parse_server_address, read_server
from hashslot.plan.reading.monitor_log import is_monitor_log, parse_monitor_log
from hashslot.plan.reading.other_tools import refuse_other_output
from hashslot.plan.reading.slot_statistics import parse_slot_statistics
from hashslot.plan.records import PlanError, SourceRecord

AOF, BACKUP, RDB_FILE = "AOF", "backup", "RDB file"
_SAMPLE_LINES = 200
_MAX_STATISTICS_BYTES = 1 << 24
_RDB_START = re.compile(rb"REDIS\d{4}[^\w:\r\n]|VALKEY\d{3}[^\w:\r\n]")
_AOF_START = re.compile(rb"(#[A-Z]+:.*\r\n)*\*\d+\r\n\$\d")
_JSON_START = re.compile(rb'\s*(\{\s*"[^"]*"\s*:|\[\s*["{\]]|\{\s*\}\s*$)')

ProgressCallback = Callable[[str, float | None], None]
"""Receives the name of a source and the fraction of it that has been read, or None if that is unknown."""


def expand_port(name: str | os.PathLike[str]) -> str:
    """Turn a bare port such as "6379" into the address ":6379", unless a file has that name. Leave other names as is."""
    text = os.fspath(name)
    return f":{text}" if isinstance(name, str) and text.isdecimal() and not os.path.exists(text) else text


def get_default_connect_options() -> ConnectOptions:
    """Return the options for a server whose password, if it has one, is in the environment."""
    return ConnectOptions(password=next((os.environ[name] for name in AUTH_VARIABLES if name in os.environ), ""))


class WorkloadSource:
    """A file or a running server that describes a workload.

    Attributes:
        name: The path or the address, without any password.
        format: What it has turned out to be, such as "MONITOR log". Empty until the first record has been read.
        notes: What the reader has left out or estimated.
    """

    def __init__(
        self,
        name: str | os.PathLike[str],
        *,
        connect_options: ConnectOptions | None = None,
        monitor_s: float = DEFAULT_MONITOR_S,
        on_progress: ProgressCallback | None = None,
        needs_all_keys: bool = False,
    ) -> None:
        """Prepare to read `name`. A running server is monitored for `monitor_s`, with the login in `connect_options`.

        Unless the caller `needs_all_keys`, only a sample of a large cluster's keys is measured.

        Raises: PlanError if it is neither a file nor a valid address.
        """
        self.name = os.fspath(name)
        self.format = ""
        self.notes: list[str] = []
        self._monitor_s, self._on_progress = monitor_s, on_progress
        self._needs_all_keys = needs_all_keys
        self._server = None
        if is_server_address(self.name):
            self._server = parse_server_address(self.name, connect_options or get_default_connect_options())
            self.name = str(self._server[0])
        elif self.name != STANDARD_INPUT and not os.path.exists(self.name):
            raise PlanError(f"{self.name}: there is no such file. For a running server, give HOST:PORT.")

    @property
    def is_server(self) -> bool:
        """Whether the source is a running server."""
        return self._server is not None

    def read(self) -> Iterator[SourceRecord]:
        """Yield the source's records in order. Each call starts from the beginning.

        Raises: PlanError if it cannot be read, or has a line that is not understood.
        """
        self.notes.clear()
        try:
            if self._server is not None:
                self.format = "running server"
                yield from read_server(
                    *self._server, self._monitor_s, self._report_progress, needs_all_keys=self._needs_all_keys
                )
            elif Path(self.name, MANIFEST_NAME).exists():
                yield from self._read_backup()
            elif Path(self.name).is_dir() or self.name.endswith(".manifest"):
                yield from self._read_aof_files()
            else:
                yield from self._read_file(self.name)
        except PlanError as error:
            raise self.locate_error(error) from None

    def locate_error(self, error: PlanError) -> PlanError:
        """Return `error` with the name of this source before its message, unless it is there already."""
        return error if str(error).startswith(self.name + ": ") else error.with_source(self.name)

    def _report_progress(self, fraction: float | None) -> None:
        """Pass `fraction` to the progress callback, if there is one."""
        if self._on_progress is not None:
            self._on_progress(self.name, fraction)

    def _read_backup(self) -> Iterator[SourceRecord]:
        """Yield the records of the files in a backup's directory, and then the slots of its primaries."""
        from hashslot.admin.backup.source import open_rdb_files
        from hashslot.admin.remote.connection import AdminError

        try:
            backup = open_rdb_files([Path(self.name)])
        except (AdminError, OSError) as error:
            raise PlanError(f"{error}.") from None
        self.format = BACKUP
        for file in backup.files:
            yield from parse_rdb_and_aof(read_blocks(str(file.path), self._report_progress), self.notes)
        if backup.manifest is not None and backup.manifest.cluster:
            yield SlotLoads(slots={NodeId(shard.address): expand_ranges(shard.slots) for shard in backup.manifest.shards})

    def _read_aof_files(self) -> Iterator[SourceRecord]:
        """Yield the records of the files that an AOF's manifest lists."""
        try:
            paths = list_aof_files(Path(self.name))
        except (CorruptAofError, OSError) as error:
            raise PlanError(f"it is not an AOF: {error}. Name the files to read.") from None
        self.format = AOF
        for path in paths:
            blocks = self._read_blocks(str(path))
            try:
                first = next(blocks, b"")
                if _RDB_START.match(first):
                    yield from parse_rdb_and_aof(chain([first], blocks), self.notes)
                else:
                    requests = parse_aof(chain([first], blocks), self.notes)
                    yield from convert_to_stored_keys(requests) if ".base." in path.name else requests
            except PlanError as error:
                raise error.with_source(path.name) from None

    def _read_blocks(self, name: str) -> Iterator[bytes]:
        """Return the blocks of the file `name`, or those of its content if it is an AOF file with checksums."""
        read = read_verified_blocks if name != STANDARD_INPUT and has_checksums(Path(name)) else read_blocks
        return read(name, self._report_progress)

    def _read_file(self, name: str) -> Iterator[SourceRecord]:
        """Detect the format of the file `name`, and return an iterator over its records."""
        blocks = self._read_blocks(name)
        first = next(blocks, b"")
        blocks = chain([first], blocks)
        if _RDB_START.match(first):
            self.format = AOF if ".aof" in Path(name).suffixes[-2:] and ".base." not in name else RDB_FILE
            return parse_rdb_and_aof(blocks, self.notes)
        if _AOF_START.match(first):
            self.format = AOF
            return parse_aof(blocks, self.notes)
        first = _check_encoding(first).removeprefix(codecs.BOM_UTF8)
        text = chain([first], map(_check_encoding, islice(blocks, 1, None)))
        refuse_other_output(first, self.notes)
        if _JSON_START.match(first):
            self.format = "slot statistics"
            return iter([parse_slot_statistics(_join_blocks(text))])
        if is_monitor_log([line for line in first.splitlines() if line.strip()][:_SAMPLE_LINES]):
            self.format = "MONITOR log"
            lines = split_lines(chain(text, [b"\r\n"]))  # An empty line then follows a complete one.
            return parse_monitor_log(lines, self.notes)
        self.format, records = read_key_list(text, self.notes)
        return records


def _check_encoding(block: bytes) -> bytes:
    """Return the `block` of a text file. Raises: PlanError if it is UTF-16 or UTF-32."""
    try:
        refuse_wide_text(block)
    except OSError as error:
        raise PlanError(f"{error.strerror}. List binary keys with `hashslot cli --no-raw --scan`.") from None
    return block


def _join_blocks(blocks: Iterator[bytes]) -> bytes:
    """Return the JSON document in `blocks`. Raises: PlanError if it is too large to be slot statistics."""
    data = bytearray()
    for block in blocks:
        data += block
        if len(data) > _MAX_STATISTICS_BYTES:
            raise PlanError("it is JSON, but too large to be slot statistics. Give a MONITOR log, keys or an RDB file.")
    return bytes(data)
