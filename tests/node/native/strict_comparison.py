"""Compare the engines, and also require that the native handler serves every request that does not end in an error."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import hiredis

from hashslot.node.types.list import List
from tests.node.native.handler_comparison import HandlerComparison, core
from tests.node.native.value_comparison import ValueComparison
from tests.support.list_invariants import check as check_list
from tests.support.seeds import FUZZ_SEED


class StrictComparison(ValueComparison):
    """Compares the values at `keys` after a share `compare_rate` of the requests, which leaves them unpacked at times."""

    def __init__(
        self, random: Random, keys: Sequence[bytes], limits: dict[str, int] | None = None, compare_rate: float = 0.1
    ) -> None:
        super().__init__(limits)
        self.random, self.keys, self.compare_rate = random, keys, compare_rate

    def check(self, *args: bytes, may_decline: bool = False) -> None:
        """Run a request on both engines, in a random protocol version."""
        if self.run(*args, protocol=self.random.choice((2, 3))):
            self.served[args[0]] += 1
            if self.random.random() < self.compare_rate:
                self.compare_all(args)
            return
        self.declined[args[0]] += 1
        self.compare_all(args)
        reply = self.plain.wire(*args)
        assert may_decline or reply.startswith(b"-"), f"{args} is declined, seed {FUZZ_SEED}"
        self.copy_to_native()

    def compare_all(self, request: object = None) -> None:
        """Assert that both engines have the same values, and that the native lists are consistent."""
        for key in self.keys:
            self.compare(key, f"{key!r} after {request}, seed {FUZZ_SEED}")
            if isinstance(value := self.keyspace.by_slot[0].get(key), List):
                check_list(value)
            del value
        if self.random.random() < 0.5:
            self.keyspace.pack_all()


def decode_reply(reply: bytes) -> Any:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def run_native(engines: HandlerComparison, *args: bytes) -> Any:
    """Return the native handler's reply to a read whose result is random, and so cannot be compared."""
    return decode_reply(core.run_handler(engines.keyspace, list(args), now_ms=engines.plain.node.now_ms)[0])
