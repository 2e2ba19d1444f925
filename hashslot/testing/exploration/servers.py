"""The methods of test servers that start an exploration."""

from __future__ import annotations

import os
from abc import abstractmethod
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, cast

from hashslot.local.messages import NodeHandle
from hashslot.testing.state import ResettableServers

if TYPE_CHECKING:
    from hashslot.testing.exploration.injection import ExplorationTarget
    from hashslot.testing.exploration.runs import AllowedErrors, Run
    from hashslot.testing.servers import ManagedServers


class ExplorableServers(ResettableServers):
    """Test servers with fault exploration. Its modules are imported on first use, so other tests do not pay for them."""

    _clustered: bool

    def explore(
        self,
        *,
        allow: AllowedErrors = (),
        faults: str | Iterable[str] | None = None,
        also: str | Iterable[str] = (),
        pairs: bool = False,
        timeout: float | None = None,
        ignore: str | bytes | Iterable[str | bytes] = (),
        max_runs: int | None = None,
        strict: bool = False,
        retry: bool = False,
    ) -> AbstractContextManager[None]:
        """Run the test again for each request inside the `with` block, and each fault that applies to that request.

        Leaving the block heals the fault. Outside pytest, use it inside `explore_runs`.

        Args:
            allow: The exceptions that the block may raise after a fault. The test then goes on after the block.
                Any other fails the run, except the client's error during "downtime", which only ends it.
            faults: The faults to try instead of the default ones, which are "closed", "lost-reply", "late-reply",
                "crash-before", "crash-after", "slot-move" and "downtime".
            also: Further faults: "lost-write", "stale-replica", "oom" or "outage".
            pairs: Whether each run that passes is extended by a second fault at each later request.
            timeout: The client's timeout in seconds, for "late-reply". The `socket_timeout` of redis-py is found anyway,
                and its wait is then skipped if nothing else is due meanwhile.
            ignore: Glob patterns for keys whose requests get no faults and may differ between runs.
            max_runs: The limit on runs with faults, 500 by default, not counting the default "downtime". An exploration
                that reaches it is incomplete.
            strict: Whether warnings fail the test: a write that took effect twice, or a key left without its TTL.
            retry: Whether redis-py and valkey-py clients that never retry, such as those from `from_url`, repeat a command
                once after a connection error or a timeout. "crash-after" still reaches the application as an error.

        Raises: ValueError or TypeError if an argument is invalid; ExplorationError if the block sends no request.

        Example:
            with cluster.explore():
                checkout(client, price=30)
            assert client.get("balance") == b"70"
        """
        from hashslot.testing.exploration.faults import build_options
        from hashslot.testing.exploration.runs import explore_block

        kinds = allow if isinstance(allow, tuple) else (allow,)
        if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in kinds):
            raise TypeError("`allow` must be an exception class, such as redis.RedisError, or a tuple of them.")
        options = build_options(faults, also, pairs, timeout, ignore, max_runs, strict, retry)
        return explore_block(self.exploration_target, options, allow)

    def explore_runs(self, replay: str | None = None) -> Iterator[Run]:
        """Yield the runs of an exploration, for unittest and scripts. These servers are reset before each.

        Args:
            replay: The ID of the only run with faults, from a report. The default is the variable HASHSLOT_REPLAY.

        Raises: At the end, AssertionError with the report if a run has failed, or unittest.SkipTest if runs are missing.

        Example:
            for run in server.explore_runs():
                with run, server.get_client() as client:
                    with server.explore():
                        client.incr("visits")
                    assert client.get("visits") == b"1"
        """
        from hashslot.testing.exploration.runs import iterate_runs

        return iterate_runs(self.reset, os.environ.get("HASHSLOT_REPLAY", "") if replay is None else replay)

    @property
    def exploration_target(self) -> ExplorationTarget:
        """An `ExplorationTarget` for these servers, which exposes the internal operations that fault injection needs."""
        from hashslot.testing.exploration.injection import ExplorationTarget

        return ExplorationTarget(
            cast("ManagedServers", self),
            self._shared_directory,
            self._execute,
            lambda: list(filter(self._serves_data, self._running_nodes)),
            self._find_primary,
            self._find_replicas,
            len(self._get_initial_primaries()),
            self._clustered,
        )

    @abstractmethod
    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas of `primary`."""
