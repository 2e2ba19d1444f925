"""The same requests to a native handler and to the Python handler that defines the command: both must do the same."""

from __future__ import annotations

import operator
import random
from collections.abc import Callable

import pytest

from hashslot.node.engine import resp
from tests.commands.harness import Harness
from tests.oracle.oracle import PropagationRecorder
from tests.seeds import FUZZ_SEED

core = pytest.importorskip("hashslot.node.engine.native.core", reason="the native engine is not compiled here")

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
}
"""What the native engine calls some of the settings."""

ArgGenerator = Callable[[random.Random], list[bytes]]


class HandlerComparison:
    """A bare native keyspace beside a node that serves in Python. limits: settings that are not the defaults, by name."""

    def __init__(self, limits: dict[str, int] | None = None) -> None:
        limits = limits or {}
        self.plain = Harness(settings={name: str(value) for name, value in limits.items()})
        self.propagated = PropagationRecorder(self.plain)
        self.limits = {LIMITS[name]: value for name, value in limits.items()}
        self.keyspace = core.Keyspace(1, self.plain.node.config)

    def run(self, *args: bytes, protocol: int = 2) -> bool:
        """Serve a request on both and compare. False when the native handler declines; then neither has served it."""
        node = self.plain.node
        native = core.run_handler(self.keyspace, list(args), now_ms=node.now_ms, resp=protocol, limits=self.limits)
        if native is None:
            return False
        story = f"{args}, seed {FUZZ_SEED}"
        reply, changes, told, hits, misses = native
        before = node.dirty, node.stats.keyspace_hits, node.stats.keyspace_misses
        effects = self.propagated.capture(*args, protocol=protocol)
        after = node.dirty, node.stats.keyspace_hits, node.stats.keyspace_misses
        assert reply == self.propagated.reply, story
        assert (changes, hits, misses) == tuple(map(operator.sub, after, before)), story
        assert (told or (resp.encode_request(list(args)) if changes else b"")) == b"".join(
            map(resp.encode_request, effects)
        ), story
        return True


def seeded_random(salt: str) -> random.Random:
    """What a test draws from: its own sequence for each seed."""
    return random.Random(f"{FUZZ_SEED} {salt}")


def random_request(random: random.Random, table: str, words: dict[str, ArgGenerator]) -> list[bytes]:
    """One request of a table with one a line, in which some words stand for what is drawn."""
    line = random.choice(table.strip().splitlines()).split()
    return [one for word in line for one in (words[word](random) if word in words else [word.encode()])]


def one_of(*texts: bytes) -> ArgGenerator:
    return lambda random: [random.choice(texts)]


def some_of(*texts: bytes) -> ArgGenerator:
    return lambda random: random.choices(texts, k=random.randint(1, 4))
