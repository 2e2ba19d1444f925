"""Run the same request through a native handler and through the Python handler that defines the command, and compare."""

from __future__ import annotations

import operator
import random
from collections.abc import Callable

import pytest

from hashslot.node.protocol import resp
from tests.support.harness import Harness, RecordingObserver
from tests.support.oracle.oracle import PropagationRecorder
from tests.support.seeds import FUZZ_SEED

core = pytest.importorskip("hashslot.node.native.core", reason="the native engine is not compiled here")

LIMITS = {
    "hash-max-listpack-entries": "hash_entries",
    "hash-max-listpack-value": "hash_value",
    "set-max-intset-entries": "set_intset",
    "set-max-listpack-entries": "set_entries",
    "set-max-listpack-value": "set_value",
    "zset-max-listpack-entries": "zset_entries",
    "zset-max-listpack-value": "zset_value",
    "list-max-listpack-size": "list_size",
    "stream-node-max-entries": "stream_entries",
    "stream-node-max-bytes": "stream_bytes",
    "hll-sparse-max-bytes": "hll_sparse_max",
    "stream-idmp-duration": "idmp_duration",
    "stream-idmp-maxsize": "idmp_maxsize",
}
"""Maps settings to their names in the native engine's `Limits`."""

ArgGenerator = Callable[[random.Random], list[bytes]]


class HandlerComparison:
    """A bare native keyspace and a node that runs Python handlers. `limits` holds the non-default settings by name."""

    def __init__(self, limits: dict[str, int] | None = None) -> None:
        limits = limits or {}
        self.plain = Harness(settings={name: str(value) for name, value in limits.items()})
        self.propagated = PropagationRecorder(self.plain)
        self.limits = {LIMITS[name]: value for name, value in limits.items()}
        self.observer = RecordingObserver()
        self.plain.node.observers.append(self.observer)
        self.keyspace = core.Keyspace(1, self.plain.node.config)

    def run(self, *args: bytes, protocol: int = 2) -> bool:
        """Run a request on both, without blocking, and compare the replies, counters, propagation and keyspace events.

        Return False if the native handler declines, in which case neither has run it.
        """
        node = self.plain.node
        native = core.run_handler(self.keyspace, list(args), now_ms=node.now_ms, resp=protocol, limits=self.limits)
        if native is None:
            return False
        story = f"{args}, seed {FUZZ_SEED}"
        reply, changes, rewritten, hits, misses, events = native
        self.observer.seen.clear()
        node.context.may_block = False
        before = node.rdb_saver.unsaved_changes, node.stats.keyspace_hits, node.stats.keyspace_misses
        self.plain.client.resp = protocol
        effects = self.propagated.capture(*args, protocol=protocol)
        self.plain.client.resp = 2
        after = node.rdb_saver.unsaved_changes, node.stats.keyspace_hits, node.stats.keyspace_misses
        assert reply == self.propagated.reply, story
        assert (changes, hits, misses) == tuple(map(operator.sub, after, before)), story
        if effects[:1] == [[b"MULTI"]]:  # On the native engine the dispatcher adds MULTI and EXEC, not the handler.
            effects = effects[1:-1]
        as_sent = resp.encode_request(list(args)) if changes and rewritten is not None else b""
        assert (rewritten or as_sent) == b"".join(map(resp.encode_request, effects)), story
        assert events == self.observer.seen, story
        return True


def seeded_random(salt: str) -> random.Random:
    """Return a random generator that depends on the fuzz seed and on `salt`."""
    return random.Random(f"{FUZZ_SEED} {salt}")


def random_request(random: random.Random, table: str, generators: dict[str, ArgGenerator]) -> list[bytes]:
    """Return a random line of `table` as a request, with each placeholder replaced by the output of its generator."""
    line = random.choice(table.strip().splitlines()).split()
    return [one for token in line for one in (generators[token](random) if token in generators else [token.encode()])]


def one_of(*texts: bytes) -> ArgGenerator:
    return lambda random: [random.choice(texts)]


def some_of(*texts: bytes) -> ArgGenerator:
    return lambda random: random.choices(texts, k=random.randint(1, 4))
