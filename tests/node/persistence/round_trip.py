"""Check that what is written can be read back: from the AOF, from the RDB file, and on a replica.

    PYTHONHASHSEED=0 python -m tests.node.persistence.round_trip FIRST_SEED COUNT

Each seed chooses settings and traffic for a primary, with rewrites, background saves, full syncs and crashes in between.
The nodes have no sockets and a fake clock, and use the engine that HASHSLOT_NATIVE selects.
"""

import sys

from tests.support.engines.fake_time import CLOCK, START_MS
from tests.support.harness import make_stepwise_scheduler

if __name__ == "__main__":
    CLOCK.install()

import logging
import os
import shutil
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from hashslot.node.aof import rewrite
from hashslot.node.assembly.node import Node
from hashslot.node.commands.server.debug import compute_value_digest
from hashslot.node.dataset import rdb_saver
from hashslot.node.persistence.encodings import MODULE_CLASSES
from hashslot.node.protocol import resp
from hashslot.node.replication.propagation import REPL_AOF, REPL_REPLICA
from hashslot.node.settings.config import Config
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.types import get_type_name
from hashslot.node.types.documents.json import Json
from hashslot.node.types.hash import Hash
from hashslot.node.types.streams.stream import Stream
from tests.node.persistence import random_writes
from tests.support.engines.random_scripts import RequestGenerator
from tests.support.engines.request_templates import Args
from tests.support.engines.socketless import ClientTransport, ReplicaTransport, SocketlessServer, two_node_cluster
from tests.support.oracle.oracle import value_to_python

Contents = dict[tuple[int, bytes], tuple[Any, int | None]]
"""(database, key) -> (value, expiry time). The function libraries are under database -1."""

_PHASES = 3
_STEPS_PER_PHASE = 25
_SETTLE_STEPS_MAX = 20_000
COUNTS: Counter[str] = Counter()
"""What the runs so far have covered."""


class DiskServer(SocketlessServer):
    """A node that has loaded the files in its `dir`. Its background work takes simulated time, so that writes overlap it."""

    def __init__(self, config: Config, *, clustered: bool) -> None:
        super().__init__(two_node_cluster() if clustered else None, 1 << 20, config=config)
        self.scheduler = make_stepwise_scheduler(self)  # A step takes no simulated time, so a share would never be used up.
        self.node.flags.set(SlowPathFlags.LOADING, True)
        self.node.rdb_saver.allow_saving(False)
        loader = self._loader = self._create_loader()
        if not loader.size:
            self.node.flags.set(SlowPathFlags.LOADING, False)
        loader.start()
        while not self.node.rdb_saver.can_save:
            assert not self.load_error, self.load_error
            self.step(1)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        super().call_later(delay_ms or 1, action)

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        self.fake_loop.call_later(0.001, then)

    def step(self, ms: int) -> None:
        """Advance the clock by `ms`, and run what is due."""
        self.advance_clock(ms)
        self.fake_loop.run_pending()

    def crash(self) -> None:
        """Release the node's resources without writing anything."""
        self.node.aof.writer.discard()
        self.node.script_runner.close()


def read_contents(node: Node) -> Contents:
    """Return a copy of all data in `node`, including what has expired."""
    contents: Contents = {(-1, b"functions"): (sorted(node.libraries.list_sources()), None)}
    for database in node.databases:
        for keys in database.slots if len(database) else ():
            for key, value in keys.items() if keys else ():
                contents[database.index, key] = (get_type_name(value), _copy_value(value)), database.expires.get(key)
    return contents


def _copy_value(value: Any) -> Any:
    if isinstance(value, Hash):
        expiries = value.expiries.by_field if value.expiries else {}
        return {field: (text, expiries.get(field)) for field, text in value.as_mapping().items()}
    if isinstance(value, Stream):
        return {**value_to_python(value), "nodes": None}  # The layout depends on the settings.
    if isinstance(value, Json):
        return value.serialize()
    if type(value) in MODULE_CLASSES:
        return compute_value_digest(value, False)
    plain = value_to_python(value)
    return dict(plain) if hasattr(plain, "items") else plain


def drop_expired(contents: Contents) -> Contents:
    """Return `contents` without the keys and hash fields that have expired."""
    visible: Contents = {}
    for name, (value, expiry_ms) in contents.items():
        if value and value[0] == "hash":
            fields = {field: item for field, item in value[1].items() if item[1] is None or item[1] > CLOCK.now_ms}
            value = ("hash", fields) if fields else None
        if value is not None and (expiry_ms is None or expiry_ms > CLOCK.now_ms):
            visible[name] = value, expiry_ms
    return visible


def assert_same(where: str, written: Contents, read: Contents) -> None:
    written, read = drop_expired(written), drop_expired(read)
    for name in sorted(written.keys() | read.keys()):
        assert written.get(name) == read.get(name), f"{where}, {name}: {_contrast(written.get(name), read.get(name))}"
    COUNTS[where] += len(written)
    COUNTS.update(f"type {value[0]}" for (database, _), (value, _) in written.items() if database >= 0)


def _contrast(written: object, read: object) -> str:
    """Return the two values around their first difference."""
    one, other = repr(written), repr(read)
    start = max(0, next((at for at, pair in enumerate(zip(one, other, strict=False)) if len(set(pair)) > 1), 0) - 200)
    return f"\nwritten: {one[start : start + 500]}\nread:    {other[start : start + 500]}"


class RoundTrip:
    """The run of one seed, with its files in `directory`. With `settings`, neither they nor `clustered` are random."""

    def __init__(
        self, seed: int, directory: Path, settings: dict[str, str] | None = None, *, clustered: bool = False
    ) -> None:
        CLOCK.now_ms = START_MS
        self._random = random = Random(seed)
        self._directory = directory
        self._clustered = clustered if settings else random.random() < 0.15
        self._settings = settings or random_writes.generate_settings(random)
        self._renames = [] if settings else random_writes.generate_renames(random)
        self._serial = 0
        self._copied_until = {REPL_AOF: 0, REPL_REPLICA: 0}
        """For each target, the last restricted write that a rewrite or a full sync may have brought there anyway."""
        self._saved: Contents | None = None
        """The data at the start of the last snapshot for the RDB file."""
        (directory / "primary").mkdir()
        self._start_primary()

    def _start(self, directory: Path, *, appendonly: bool) -> DiskServer:
        config = Config(str(directory))
        for name, value in {**self._settings, "appendonly": "yes" if appendonly else "no"}.items():
            config.load(name, [value])
        config.renamed_commands = self._renames
        return DiskServer(config, clustered=self._clustered)

    def _start_primary(self) -> None:
        self._primary = self._start(self._directory / "primary", appendonly=True)
        self._replica: ReplicaTransport | None = None
        self._clients: dict[int, ClientTransport] = {}
        node = self._primary.node
        self._names = {entry.name.encode(): name for name, entry in node.commands.by_name.items()}
        create_snapshot = node.replication.create_rdb_snapshot

        def record_snapshot(resumable: bool) -> Any:
            self._saved = read_contents(node)
            return create_snapshot(resumable)

        node.replication.create_rdb_snapshot = record_snapshot

    def _attach_replica(self) -> None:
        self._replica = ReplicaTransport(self._primary)
        self._replica.stage.node.config.set_many(self._settings)

    def run(self) -> None:
        for _ in range(_PHASES):
            generator = RequestGenerator(self._random, clustered=False)
            self._send(0, generator.generate_setup())
            attach_at = self._random.choice((0, self._random.randrange(_STEPS_PER_PHASE)))
            for step in range(_STEPS_PER_PHASE):
                if self._replica is None and step == attach_at:
                    self._attach_replica()
                self._send_traffic(generator)
                self._advance(self._random.choice((0, 0, 1, 1, 1, 1, 20, 300)))
            self._settle()
            self._compare()
            if self._random.random() < 0.3:
                self.close()
                self._start_primary()
                COUNTS["crashes"] += 1

    def close(self) -> None:
        self._primary.crash()
        if self._replica is not None:
            self._replica.stage.node.script_runner.close()

    def _send_traffic(self, generator: RequestGenerator) -> None:
        random, client = self._random, self._random.randrange(3)
        luck = random.random()
        if luck < 0.1:
            self._send(3, [[random.choice((b"BGREWRITEAOF", b"BGSAVE"))]])
        elif luck < 0.15:
            self._send(4, random_writes.drop_unspecified(generator.generate_blocking()))
        elif luck < 0.2:
            self._send(client, random_writes.generate_restore(random, self._primary.node))
        elif luck < 0.4:
            self._serial += 1
            calls = random_writes.drop_unspecified(generator.generate_ordinary()[: random.randrange(4)])
            script = random_writes.generate_restricting_script(random, self._serial, self._rename(calls))
            self._send(client, [script] if luck < 0.35 else [[b"MULTI"], script, *calls, [b"EXEC"]])
        elif luck < 0.55:
            self._send(client, random_writes.generate_writes(random))
        else:
            self._send(client, random_writes.drop_unspecified(generator.generate_ordinary()))

    def _rename(self, requests: list[Args]) -> list[Args]:
        return [[self._names.get(name.lower(), name) if self._renames else name, *args] for name, *args in requests]

    def _send(self, number: int, requests: list[Args]) -> None:
        if number not in self._clients or self._clients[number].ended:
            self._clients[number] = ClientTransport(self._primary)
        self._clients[number].take()
        if requests:
            self._clients[number].protocol.data_received(b"".join(map(resp.encode_request, self._rename(requests))))
        COUNTS["requests"] += len(requests)

    def _advance(self, ms: int) -> None:
        """Run both nodes for `ms`, and note what a rewrite or a full sync may copy meanwhile."""
        node, replica = self._primary.node, self._replica
        if node.aof.current_rewrite is not None:
            self._copied_until[REPL_AOF] = self._serial
        if not self._is_replica_connected():
            self._copied_until[REPL_REPLICA] = self._serial
        self._primary.step(ms)
        if (save := node.rdb_saver._save) and save.snapshot and save.snapshot.finished:
            save.file._thread.join()  # A real thread writes the file. Waiting for it makes a seed reproducible.
        if replica is not None:
            replica.stage.advance_clock(0)
        if ms > 1:
            self._primary._run_periodic_tasks()
            if replica is not None:
                replica.stage._run_periodic_tasks()

    def _is_replica_connected(self) -> bool:
        return self._replica is not None and self._replica.stage.node.replication.replica_side.is_connected

    def _settle(self) -> None:
        """Disconnect the clients, and run until the files and the replica are up to date."""
        for client in self._clients.values():
            client.close()
        node = self._primary.node
        node.config.set_many({"maxmemory": "0", "min-replicas-to-write": "0"})
        for step in range(_SETTLE_STEPS_MAX):
            self._advance(1 if step % 20 else 2)
            node.replication.flush()
            if (
                not node.rdb_saver.in_progress
                and node.aof.current_rewrite is None
                and not node.aof.writer.queued
                and self._is_replica_connected()
                and self._replica.stage.node.replication.offset == node.replication.offset
            ):
                self._advance(1)
                return
        raise AssertionError("the nodes did not settle")

    def _compare(self) -> None:
        node = self._primary.node
        if self._saved is None or self._random.random() < 0.5:
            node.rdb_saver.save_blocking()
        written = read_contents(node)
        self._compare_target("replica", REPL_REPLICA, written, read_contents(self._replica.stage.node))
        self._compare_target("AOF", REPL_AOF, written, self._read_copy(appendonly=True))
        assert_same("RDB", self._saved, self._read_copy(appendonly=False))
        COUNTS["rewrites"] += node.aof.rewrites
        node.aof.reset_stats()

    def _compare_target(self, where: str, target: int, written: Contents, read: Contents) -> None:
        """Compare `read` with what was written for `target`."""
        expected = dict(written)
        for name in [name for name in {*written, *read} if name[1].startswith(random_writes.RESTRICTED_PREFIX)]:
            targets, serial = map(int, name[1].split(b":")[1:])
            if not targets & target:
                expected.pop(name, None)
                if serial <= self._copied_until[target]:
                    read.pop(name, None)
        assert_same(where, expected, read)

    def _read_copy(self, *, appendonly: bool) -> Contents:
        """Return the data of a node that has started from a copy of the primary's files."""
        unfinished = shutil.ignore_patterns("temp-*.rdb")  # The thread of an aborted save may be deleting its file.
        copy = shutil.copytree(self._directory / "primary", self._directory / "copy", ignore=unfinished)
        server = self._start(copy, appendonly=appendonly)
        contents = read_contents(server.node)
        if appendonly:
            assert server.node.replication.offset == self._primary.node.replication.offset, "the AOF has lost its position"
        server.crash()
        shutil.rmtree(copy)
        return contents


class FailureLog(logging.Handler):
    """Collects internal errors, and the commands that failed on a replica or in the AOF."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.failures: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.ERROR or "failed" in record.getMessage():
            self.failures.append(self.format(record))


def main(first_seed: int, count: int) -> int:
    """Run `count` seeds, print the failures and what was covered, and return the exit status."""
    logging.getLogger("hashslot").addHandler(log := FailureLog())
    os.fsync = os.fdatasync = lambda descriptor: None  # Only the process crashes here.
    rewrite.KEYS_PER_SLICE = rdb_saver.KEYS_PER_SLICE = 4
    failed = 0
    for seed in range(first_seed, first_seed + count):
        with TemporaryDirectory() as directory:
            trip = RoundTrip(seed, Path(directory))
            try:
                trip.run()
            except AssertionError as error:
                log.failures.append(str(error))
            finally:
                trip.close()
        if log.failures:
            failed += 1
            print(f"seed {seed}:", *log.failures[:3], sep="\n", flush=True)
            log.failures.clear()
    print(f"{failed} of {count} seeds failed;", ", ".join(f"{name}: {total}" for name, total in sorted(COUNTS.items())))
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
