"""Type stubs for the native engine. The files that units/*.pyx include define these names and document them in full."""

import asyncio
import socket
from array import array
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, MutableMapping, Sequence
from typing import Any, Literal

from hashslot.node.kernels.buffers import ElementBuffer
from hashslot.node.types.vector_graph import HnswGraph as VectorGraph

KIND_HASH: int
KIND_SET: int
KIND_LIST: int
KIND_ZSET: int
KIND_STREAM: int
KIND_JSON: int

BOUNDARY: str
"""What the engine was compiled for, as `boundary.bind_engine` takes it."""
SOURCES: list[str]
"""PATH=CRC32 for each file that the engine was built from."""
COMPILED_MODULES: list[str]
"""The Python modules whose compiled form is in this library (node/native/compiled_modules.py)."""

def register_large_values(get_table: Callable[[Any], object], create_large_value: Callable[[type], object]) -> None: ...
def register_packed_type(
    kind: int, cls: type, pack: Callable[[Any, Any], bytes | None], unpack: Callable[[bytes], Any]
) -> None:
    """Let small values of class `cls` be stored packed in their entries, with entry kind `kind`."""

def append_sample(chunk: bytearray, timestamp: int, value: float, bits_max: int, count_max: int) -> bool:
    """Append a sample to `chunk` if it fits, as in node/types/series/sample_chunks.py."""

def encode_chunk(timestamps: array[int], values: array[float], start: int, bits_max: int, count_max: int) -> bytes:
    """Return a chunk of the samples from `start` on that fit, as in node/types/series/sample_chunks.py."""

def decode_chunk(chunk: bytes | bytearray) -> tuple[array[int], array[float]]:
    """Return the samples of `chunk`, as in node/types/series/sample_chunks.py."""

def fold_samples(
    samples: tuple[array[int], array[float]],
    aggregator: int,
    duration: int,
    alignment: int,
    start: int,
    totals: array[float],
    closed: tuple[array[int], array[float]],
) -> int:
    """Add `samples` to their buckets, as in node/types/series/sample_buckets.py."""

def select_samples(samples: tuple[array[int], array[float]], low: float, high: float) -> tuple[array[int], array[float]]:
    """Return the samples whose values are from `low` to `high`, as in node/types/series/sample_buckets.py."""

def integrate_samples(samples: tuple[array[int], array[float]], start: int, end: int, area: float) -> float:
    """Return `area` plus that under a slice of `samples`, as in node/types/series/sample_buckets.py."""

def format_samples(timestamps: array[int], values: array[float], resp: int) -> bytes | None:
    """Return samples as the pairs of a reply, as in node/commands/time_series/ranges.py, or None if Python must."""

def murmur64(text: bytes, seed: int) -> int:
    """Return the 64-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""

def hll_add_all(buffer: bytearray, elements: list[bytes], sparse_max: int) -> int:
    """`add_all` of node/types/probabilistic/hyperloglog.py."""

def hll_check_header(data: bytes | bytearray) -> bool:
    """`is_valid` of node/types/probabilistic/hyperloglog.py."""

def hll_collect(registers: bytearray, data: bytes | bytearray) -> None:
    """`collect_registers` of node/types/probabilistic/hyperloglog.py."""

def hll_estimate_registers(registers: bytearray) -> int:
    """`count_registers` of node/types/probabilistic/hyperloglog.py."""

def hll_get_cached(data: bytes | bytearray) -> int | None:
    """`get_cached_count` of node/types/probabilistic/hyperloglog.py."""

def hll_refresh(buffer: bytearray) -> int:
    """`refresh_cached_count` of node/types/probabilistic/hyperloglog.py."""

def hll_store(buffer: bytearray, registers: bytearray, make_dense: bool, sparse_max: int) -> None:
    """`store_registers` of node/types/probabilistic/hyperloglog.py."""

def murmur32(text: bytes, seed: int) -> int:
    """Return the 32-bit MurmurHash2 of `text`, as in node/types/probabilistic/murmur.py."""

def encode_vector(kind: int, vector: bytes, size: int) -> tuple[bytes, float]:
    """Return the floats in `vector` normalized and encoded as `kind` in `size` bytes, and their original length."""

def scale_int8_vector(steps: bytes, magnitude: float, norm: float) -> list[float]:
    """Return the floats that the quantized `steps` stand for. Same as `scale_int8_vector` in node/types/vector_graph.py."""

def project_vector(matrix: bytes, vector: bytes) -> bytes:
    """Return the product of a row-major `matrix` and `vector`. Same as `project_vector` in node/types/vector_graph.py."""

def crc64(data: bytes, crc: int = ..., /) -> int:
    """Return the checksum `crc` extended by `data`. Same as in node/binary/crc64.py."""

def format_batch_header(payload: bytes, salt: int, start: int, unsynced: int) -> bytes:
    """Return the header of a batch. Same as in node/aof/batches.py."""

def verify_batches(data: bytes, salt: int, start: int) -> tuple[int, int]:
    """Return the size of the intact batches that begin `data`, and of their payloads. Same as in node/aof/batches.py."""

def join_payloads(data: bytes, start: int) -> bytes:
    """Return the payloads of the verified batches in `data`. Same as in node/aof/batches.py."""

class DirectWriter:
    """Runs one write at a time in the kernel."""

    def __init__(self, block_bytes: int, capacity: int) -> None:
        """Prepare for writes of up to `capacity` bytes. Raises: OSError if the system has no asynchronous I/O."""
    def start(self, descriptor: int, blocks: bytes, offset: int) -> bool:
        """Begin to write `blocks` at `offset`. Return False if they are too many, or the kernel refuses."""
    def wait(self, timeout_ms: int) -> bool:
        """Return whether the write has ended within `timeout_ms`. Raises: OSError if it has failed."""

def lzf_compress(text: bytes, limit: int) -> bytes | None:
    """Return `text` compressed with LZF, or None if that takes more than `limit` bytes."""

def lzf_decompress(data: bytes, size: int) -> bytes | None:
    """Return the `size` bytes that were compressed to `data`, or None if `data` is corrupt."""

def decode_listpack(data: bytes) -> list[bytes] | None:
    """Return the items of a listpack, or None if it is empty or invalid."""

def decode_list_node(data: bytes) -> tuple[bytes, int, int] | None:
    """Return the (packed, count, size) of the ListBlock for a listpack, or None if Python must read it."""

def encode_list_node(packed: bytes, compress: bool) -> bytes:
    """Return the RDB encoding of a list's node, given the `packed` bytes of its ListBlock."""

class PendingTable(ZsetTable):
    """A pending entries list. A subclass sets `delivery_class`."""

    delivery_class: type
    def find(self, entry_id: int, /) -> Any: ...
    def add(self, entry_id: int, delivery: Any = None, /) -> Any: ...
    def discard(self, entry_id: int, /) -> Any: ...
    def discard_all(self, other: Any, /) -> None: ...
    def select_absent(self, entry_ids: list[int], /) -> list[int]: ...
    def list_ids(self, start: int, count: int, /) -> list[int]: ...
    def last_id(self) -> int: ...
    def encode_idle(
        self, among: Any, low: int, high: int, count: int, now_ms: int, min_idle_ms: int, /
    ) -> tuple[int, bytes]: ...
    @staticmethod
    def take_rdb_records(source: ZsetTableSnapshot, /) -> bytes | None:
        """Return the next piece of `PendingEntries.snapshot_rdb_records`, or None at the end."""

def encode_stream_node(node: Any, compress: bool) -> bytes:
    """Return the RDB encoding of a StreamNode."""

def load_stream_nodes(data: bytes, start: int, end: int, count: int, after_id: int) -> tuple[list[Any], int]:
    """Read up to `count` nodes of a stream, whose IDs are above `after_id`, from `data[start:end]`.

    Return them, and the offset of the first node that is left to Python.
    """

def encode_listpack(items: Iterable[bytes]) -> bytes:
    """Return the listpack of `items`. Same as `encode` in node/binary/listpack.py."""

def load_rdb_keys(
    keyspace: Any, data: bytes, start: int, end: int, now_ms: int | None, is_valkey: bool = ...
) -> tuple[int, int, bool]:
    """Load the RDB records in `data[start:end]` into `keyspace`.

    Return the offset reached, the number of keys loaded, and whether the record at that offset is incomplete.
    """

def read_raw_keys(
    columns: tuple[list[Any], ...], versions: list[int], data: bytes, start: int, end: int, is_valkey: bool
) -> tuple[int, bool]:
    """Append the RDB records in `data[start:end]` to the `columns` of a RawKeyTable.

    Return the offset reached, and whether the record at that offset is incomplete.
    """

def load_rdb_elements(table: object, tag: int, data: bytes, start: int, end: int, count: int) -> int:
    """Load up to `count` elements of a value of the RDB type `tag` into a native `table`. Return the offset reached."""

def match_keys(keyspace: Any, slot: int, end: int, pattern: bytes, cutoff_ms: int) -> list[bytes]:
    """Return the keys of the slots from `slot` up to `end` that match `pattern` and have not expired by `cutoff_ms`."""

def list_native_commands() -> list[str]:
    """Return the names of the commands that have a native handler, such as "multi" and "client|caching"."""

def heap_usage() -> tuple[int, int]:
    """Return the bytes allocated for all tables and entries, and the bytes of resident memory that this takes."""

def count_heap_gaps() -> int:
    """Return the resident bytes that are free between the heap's blocks, including those of Python's objects."""

def count_python_allocations(only_wrap: bool) -> None:
    """Include Python's allocations in `allocated_bytes` from now on."""

def pause_counting(paused: bool) -> None:
    """Stop or resume counting Python's new allocations. Calls may nest."""

def allocated_bytes() -> int:
    """Return the bytes allocated for all tables, entries and counted Python objects."""

def is_heap_exhausted() -> bool:
    """Return whether the operating system has refused an allocation and still has no memory to spare."""

def release_step() -> bool:
    """Return some freed memory to the operating system. Return whether there is more to do."""

def request_defrag() -> None:
    """Make the next defragmentation begin however little memory is wasted. For tests, whose process has other data."""

def defrag_step(max_buckets: int) -> bool:
    """Run one defragmentation step over about `max_buckets` buckets. Return whether there is more to do."""

class Keyspace:
    """All keys of one database."""

    by_slot: Sequence[dict[bytes, Any]]
    expiry_times: dict[bytes, int]
    snapshot_count: int

    def __init__(self, count: int = ..., limits: object = ..., before: Keyspace | None = ...) -> None: ...
    def __len__(self) -> int: ...
    def store(self, key: bytes, slot: int, value: Any, deadline_ms: int | None) -> None:
        """Set `key` in `slot` to `value`, with an expiry time in Unix ms or None."""
    def keys(self, hidden: Collection[int] = ...) -> Iterator[bytes]:
        """Iterate over all keys except those in the slots in `hidden`."""
    def get_key_at(self, index: int, hidden: Collection[int] = ...) -> bytes:
        """Return the key at position `index`, counting from 0 and skipping the slots in `hidden`."""
    def scan(
        self, cursor: int, count: int, only_slot: int | None = ..., hidden: Collection[int] = ...
    ) -> tuple[int, list[bytes]]:
        """Return the next cursor (0 at the end) and about `count` keys, starting at `cursor`."""
    def delete_small_values(self, slot: int, keys: list[bytes]) -> list[bytes]:
        """Delete those `keys` of `slot` whose value is no Python object, and return the others."""
    @property
    def next_expiry_ms(self) -> int:
        """A Unix time before which no key expires."""
    def find_expired(self, now_ms: int, visits_max: int) -> list[bytes]:
        """Return the expired keys among the next `visits_max` keys with an expiry time, resuming after the previous call."""
    def get_access_clock(self, key: bytes) -> int:
        """Return the access clock of `key` (see store/table.h), or 0 if the key does not exist or has none."""
    def set_access_clock(self, key: bytes, clock: int) -> None:
        """Set the access clock of `key`, if the key exists."""
    touch_on_lookup: bool
    def configure_access_clock(self, clock: int, lfu_factor: int, lfu_decay: int, touch_on_write: bool) -> None:
        """Set the clock that new and natively accessed keys get, and the LFU and LRM parameters (see SlotTables)."""
    def get_object(self, slot: int, key: bytes) -> Any:
        """Return the value of `key` in `slot` if it is stored as a Python object, otherwise None."""
    def measure_key(self, key: bytes) -> tuple[int, Any]:
        """Return the bytes that `key` takes in the native heap, and its value if that is a Python object (else None)."""
    def choose_eviction_candidate(self, policy: int, samples: int, served: bytes | None) -> tuple[int, bytes] | None:
        """Return the score and key of the best eviction candidate, or None if there is none. See store/eviction.h."""
    def pack_all(self) -> None:
        """Pack every value that can be packed. For tests and memory measurements."""
    def free(self, count: int) -> list[Any] | None:
        """Free up to `count` keys of a dropped keyspace. Return the objects among their values, or None when done."""

class NativeVectorGraph(VectorGraph):
    """The native version of `HnswGraph` in node/types/vector_graph.py, which documents the public methods."""

    def free(self, count: int) -> list[Any] | None:
        """Free up to `count` points of a dropped graph. Return None when done."""

class FieldTable(MutableMapping[bytes, Any]):
    """A mapping in hash order: the fields of a large hash to their values, or the members of a large set to b""."""

    def __init__(self, entries: Mapping[bytes, Any] | Iterable[tuple[bytes, Any]] = ...) -> None: ...
    def __len__(self) -> int: ...
    def __iter__(self) -> Iterator[bytes]: ...
    def __getitem__(self, name: bytes) -> bytes: ...
    def __setitem__(self, name: bytes, value: bytes | None) -> None: ...
    def __delitem__(self, name: bytes) -> None: ...
    def read_into(self, buffer: ElementBuffer, cursor: int, count: int, with_names: bool, with_values: bool) -> int:
        """Add about `count` fields, from `cursor` on, to `buffer`. Return the next cursor, like `scan`."""
    def add_all(self, buffer: ElementBuffer) -> None:
        """Add the elements of `buffer`: names with their values if it is a map, and otherwise members."""
    def copy(self) -> FieldTable:
        """Return an independent copy."""
    def get_key_at(self, index: int) -> bytes:
        """Return the key at position `index`, counting from 0 and skipping the slots in `hidden`."""
    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor (0 at the end) and about `count` keys, starting at `cursor`."""
    def free(self, count: int) -> list[Any] | None:
        """Free up to `count` fields of a dropped table. Return None when done."""

class KeyspaceSnapshot:
    """One incremental snapshot of a keyspace. Up to three can run at a time."""

    @staticmethod
    def begin(keyspace: Any) -> KeyspaceSnapshot | None:
        """Start a snapshot of `keyspace`. Return None if no bucket bit is free."""
    def claim(self, slot: int, key: bytes) -> bool:
        """Mark a key that is about to change as visited."""
    def mark_pending(self, key: bytes) -> int:
        """Mark the key that was returned last as pending again, and return its slot."""
    def next_key(self) -> tuple[bytes, Any, int | None] | tuple[()] | None:
        """Mark the next key as visited and return it with its value and expiry time; () to retry, None at the end."""
    def pending_keys_in_slot(self, slot: int, count: int) -> list[bytes]:
        """Return up to `count` unvisited keys of `slot`, continuing after the previous call. Return [] if there are none."""
    def encode_strings(
        self, slot: int, batch: dict[bytes, None], size_max: int, bytes_max: int, keys_per_mset: int
    ) -> list[bytes]:
        """Return MSET and SET requests for the short strings among the keys `batch`, and remove those from it."""
    def enable_early_writes(self, save_options: tuple[bool, int, int, int], with_access_info: bool) -> None:
        """Have the fast path encode pending keys itself before they are changed."""
    def take_early_writes(self) -> tuple[bytes, int] | None:
        """Return the RDB bytes that the fast path has encoded since the last call and their number of keys, or None."""
    def encode_keys(
        self, save_options: tuple[bool, int, int, int], count: int, bytes_max: int, with_access_info: bool = ...
    ) -> tuple[bytes, int, tuple[bytes, Any, int | None] | tuple[()] | Literal[True] | None]:
        """Encode up to `count` keys, or about `bytes_max` bytes, as RDB records and mark them as visited."""
    def end(self) -> bool:
        """End the snapshot. Return whether it was complete; if not, call `free` until its bit can be reused."""
    def free(self, count: int) -> list[Any] | None:
        """Mark about `count` more keys as visited after an aborted snapshot, so that its bit can be reused."""

class ZsetTable:
    """Members with scores and optional payloads, in order. Defined in store/zset_table.pxi."""

    def __len__(self) -> int: ...
    def get(self, member: bytes, default: Any = None, /) -> Any: ...
    def get_payload(self, member: bytes) -> bytes | None: ...
    def put(self, member: bytes, score: float, payload: bytes = b"") -> None: ...
    def put_all(self, other: ZsetTable) -> None: ...
    def count_below_score(self, score: float, or_equal: bool) -> int: ...
    def read_into(self, buffer: ElementBuffer, start: int, stop: int, reverse: bool, /) -> None:
        """Add the members from rank `start` up to `stop` to `buffer`."""
    def add_all(self, buffer: ElementBuffer, /) -> None:
        """Add the members of `buffer`."""
    def remove(self, member: bytes) -> bool: ...
    def remove_ranks(self, start: int, stop: int) -> None: ...
    def rank(self, member: bytes) -> int | None: ...
    def count_below(self, score: float, member: bytes | None, or_equal: bool) -> int: ...
    def count_below_member(self, member: bytes, or_equal: bool) -> int: ...
    def slice(self, start: int, stop: int) -> tuple[list[bytes], list[float]]: ...
    def free(self, count: int) -> list[Any] | None: ...

class ZsetTableSnapshot:
    """A point-in-time view of a `ZsetTable`, ascending if `step` is 1 and descending if it is -1."""

    def __init__(self, source: ZsetTable, step: int) -> None: ...
    def take(self, payloads: bool, count: int = ...) -> list[tuple[bytes, Any]] | None: ...

class FieldTableSnapshot:
    """A point-in-time view of a large hash or set that is read incrementally while the collection changes."""

    @staticmethod
    def begin(fields: FieldTable, pairs: bool) -> FieldTableSnapshot | None:
        """Start a snapshot that returns names, or (name, value) tuples if `pairs`. Return None if no bucket bit is free."""
    def take(self, count: int) -> list[Any]:
        """Return up to `count` more items, or [] at the end."""

class NativeService:
    """Serves the requests of all clients of a node."""

    fixed_time_ms: int
    fixed_guard_ns: int
    check_after_bytes: int
    client_bytes_max: int
    time_slice_factor: int
    counters_lag_ms: int
    epoch_ns: int
    @property
    def probe(self) -> StreamProbe: ...
    def __init__(
        self,
        node: object,
        loop: asyncio.AbstractEventLoop,
        guard: object,
        send_stream: Callable[[], None],
        served: bytearray,
        readable: bytearray,
        clock: int,
    ) -> None: ...
    def set_wall_clock(self, frozen_ms: int, offset_ms: int) -> None:
        """Use the time `frozen_ms` from now on or, if that is 0, the system's time plus `offset_ms`."""
    def monotonic_ms(self) -> int:
        """Return `NodeIO.monotonic_ms` without running Python code."""
    def call_after_next_write(self, callback: Callable[[], None]) -> None:
        """Call `callback` once, after the next native change of the data. It must not use the node."""
    def adjust_tracked_count(self, key: bytes, delta: int) -> None:
        """Add a key that clients have read to the tracking filter (`delta` is 1), or remove it (-1)."""
    def clear_tracked_keys(self) -> None:
        """Remove all keys from the tracking filter."""
    def adjust_prefix_count(self, prefix: bytes, by: int, lengths: Iterable[int]) -> None:
        """Add a BCAST prefix (`by` is 1) or remove one (-1). `lengths` are the distinct lengths of all prefixes now."""

def prepare_native_lua(path: bytes) -> bool:
    """Look up Lua's C API in lupa's module at `path`. Return whether the native libraries can be used."""

class NativeLua:
    """The native side of a Lua state. `address` comes from hashslot_open_lua, and is valid as long as `runtime` exists."""

    def __init__(self, runtime: object, address: bytes, runner: object) -> None: ...
    def run(
        self, index: int, resp: int, key_count: int, request: list[bytes]
    ) -> bytes | tuple[bytes, bytes | None, int, bool] | None:
        """Do the work of `Interpreter.run`."""
    def get_memory_used(self) -> int: ...
    def collect_garbage(self) -> None: ...
    def set_garbage_threshold(self, size: int) -> None: ...

class ReplicationApplier:
    """Applies the primary's commands that have a fast path. Replies are discarded, and slot ownership is not checked."""

    comment_bytes: int

    def __init__(self, service: NativeService) -> None: ...
    def __call__(self, client: object, data: bytes, start: int) -> int:
        """Apply the commands in `data` from offset `start`."""
    def apply_file(self, client: object, kept_comments: tuple[bytes, ...], data: bytes, start: int) -> int:
        """Like a call, but for an AOF: skip the comment lines, except those that begin with one of `kept_comments`."""
    def apply_import(self, client: object, data: bytes) -> int:
        """Apply and propagate the first commands in `data` from the source of a slot migration, and return their size."""

class StreamProbe:
    """Sends the REPLCONF GETACK that `DelegatedWrites` has postponed, unless a later write has sent it."""

    def watch(self, writes: object, on_late: Callable[[], None] | None) -> None: ...
    def update_timer(self) -> int: ...

class NativeBus:
    """Encodes, sends, decodes and delivers the messages of PUBLISH and SPUBLISH."""

    def __init__(
        self, service: NativeService, find_transports: Callable[[bool], list[asyncio.Transport] | None]
    ) -> None: ...
    def create_reader(self, receive_in_python: Callable[[bytes], None]) -> BusReader: ...

class BusReader:
    """Delivers the messages that arrive on one bus connection, from `allow` until Python next gets input."""

    def allow(self, link: object) -> None: ...
    def __call__(self, data: bytes) -> None: ...

class PrimaryStream:
    """Reads the replication stream, and applies and acknowledges it without Python while `client` is set."""

    client: object
    rest: bytes
    def __init__(self, poller: SocketPoller, applier: ReplicationApplier, connection: object, fd: int) -> None: ...
    def pause_reading(self) -> None: ...
    def resume_reading(self) -> None: ...
    def close(self) -> None: ...
    def take_rest(self) -> bytes: ...
    def can_measure_stalls(self) -> bool: ...
    def measure_stall_ms(self) -> int: ...

class SocketPoller:
    """Polls all client sockets. `fileno()` becomes readable when any of them is ready."""

    def __init__(self, service: NativeService) -> None: ...
    def fileno(self) -> int: ...
    def embed_loop(self, path: bytes, loop_capsule: object) -> None:
        """Allow the poller to wait in place of the event loop, which is of the uvloop module at `path`, if it can."""
    def release_loop(self) -> None:
        """Let the event loop wait for itself from now on. This must be called before it is closed."""
    def add_listener(self, fd: int, create_connection: Callable[[], object], on_error: Callable[[int], None]) -> None:
        """Accept clients on the listening TCP socket `fd`. `on_error` is called with the errno if that fails."""
    def remove_listener(self, fd: int) -> None:
        """Stop accepting clients on `fd`, if it was added."""
    def poll(self) -> None:
        """Serve the ready clients, and keep polling for up to POLL_MAX_NS unless the event loop has work to do."""
    def add(self, sock: socket.SocketType, connection: asyncio.Protocol) -> None:
        """Start serving a new client on the non-blocking socket `sock`."""
    def add_tls(self, sock: socket.socket, connection: asyncio.Protocol, tls: Any, received: bytes, unsent: bytes) -> None:
        """Start serving a client that has completed the TLS handshake."""

class TransportAdapter(asyncio.Protocol):
    """Sits between the event loop and a Connection: it is a protocol for the loop and the transport for the connection."""

    def __init__(self, service: NativeService, connection: asyncio.Protocol) -> None: ...

def encode_request(args: Iterable[bytes]) -> bytes: ...
def split_request(data: bytes, start: int) -> tuple[list[bytes] | None, int]: ...
def key_slot(key: bytes) -> int: ...
