"""Compare the answers to generated queries with those of Redis Stack 7.4, or with a recording of them.

A listed difference explains a disagreement only if both servers agree once the query is spelled so as to avoid it.
"""

import hashlib
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import combinations
from pathlib import Path
from random import Random
from typing import Any

from hashslot.node.protocol.errors import CommandError
from tests.support.harness import Harness
from tests.support.search_grammar.queries import Difference, Query, Request, list_setup_requests

RECORDING = Path(__file__).with_name("replies.txt")
RECORDED_SEED, RECORDED_COUNT = 1, 2500
REFUSED, CRASHED = "refused", "crashed"


def summarize_reply(reply: Any) -> str:
    """Return the keys of a reply as a bit set, in hexadecimal."""
    return f"{sum(1 << int(key) for key in reply[1:]):x}"


def hash_request(request: Request) -> str:
    """Return the name of `request` in the recording."""
    return hashlib.sha256(repr(request).encode()).hexdigest()[:8]


@dataclass
class Report:
    """The number of queries with each outcome, and a description of each disagreement, listed or not."""

    outcomes: Counter[str] = field(default_factory=Counter)
    examples: list[str] = field(default_factory=list)
    unexplained: list[str] = field(default_factory=list)


class Comparison:
    """Runs the queries of one seed in process. `ask_reference` answers them from the same documents."""

    def __init__(self, seed: int, ask_reference: Callable[[Request], str]) -> None:
        self._rng, self._ask_reference, self._redis = Random(seed), ask_reference, Harness()
        for request in list_setup_requests(seed):
            self._redis.query(*request)

    def run(self, count: int, report: Report) -> None:
        """Compare `count` queries, and add their outcomes to `report`."""
        for _ in range(count):
            query = Query(self._rng)
            request = query.make_request()
            ours, theirs = self._ask(request), self._ask_reference(request)
            description = f"{' '.join(map(str, request[2:-4]))}: {ours}, but the reference: {theirs}"
            if ours == theirs:
                report.outcomes["equal: " + {REFUSED: REFUSED, "0": "no matches"}.get(ours, "matches")] += 1
            elif theirs == CRASHED:
                report.outcomes["the reference crashed"] += 1
            elif differences := self._explain(query):
                report.outcomes["listed"] += 1
                report.examples += [f"{sorted(each.name for each in differences)} {description}"]
                report.outcomes.update(f"listed: {each.name}" for each in differences)
            else:
                report.unexplained.append(description)

    def _ask(self, request: Request) -> str:
        try:
            reply = self._redis.query(*request)
        except CommandError:
            return REFUSED
        assert reply[0] == len(reply) - 1, request
        return summarize_reply(reply)

    def _agrees_without(self, query: Query, avoided: set[Difference]) -> bool:
        request = query.make_request(avoided)
        return (
            self._ask_reference(request) == self._ask(request) == self._ask(query.make_request(avoided, only_meaning=True))
        )

    def _explain(self, query: Query) -> set[Difference]:
        """Return the fewest differences that explain a disagreement, or none if they do not."""
        written = query.make_request()
        present = [each for each in Difference if query.make_request({each}) != written]
        subsets = (set(each) for size in range(len(present)) for each in combinations(present, size + 1))
        return next((avoided for avoided in subsets if self._agrees_without(query, avoided)), set())
