"""The user's own traffic as the lab's load: the keys of a file, or the replay of a log. Performs I/O: files and sockets.

The readers are imported when they are used, because they load the whole command table.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cache
from os.path import expanduser
from typing import Any

from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec, ReplaySpec

AddEvent = Callable[[str, str], None]
"""Adds a line of the given kind and text to the timeline."""


def check_sources(load: LoadSpec) -> None:
    """Read the keys of `load`, or the start of its log, so that a mistake shows before any node is started.

    Raises: InvalidLoadError if they cannot be read.
    """
    if load.key_source:
        read_key_weights(load.key_source)
    if load.replay is not None:
        LabReplay(load.replay, (), ConnectOptions(), print)


@cache
def read_key_weights(source: str) -> Mapping[bytes, float]:
    """Return the keys of `source`, each with its relative request frequency. A source is read only once.

    Raises: InvalidLoadError if it cannot be read.
    """
    from hashslot.simulation.keys import load_key_weights
    from hashslot.simulation.values import ScenarioError

    try:
        return load_key_weights(expanduser(source), LoadSpec().keys, seed=1)
    except ScenarioError as error:
        raise InvalidLoadError(str(error)) from None


class LabReplay:
    """Runs the replay of a log, and reports its progress to the timeline and in frames.

    Attributes:
        log: The replay itself, which has the totals.
    """

    def __init__(
        self, spec: ReplaySpec, addresses: Collection[Address], access: ConnectOptions, add_event: AddEvent
    ) -> None:
        """Prepare to replay `spec` on the cluster with nodes at `addresses`, logging in with `access`.

        Raises: InvalidLoadError if a file cannot be replayed.
        """
        from hashslot.plan.records import PlanError
        from hashslot.plan.replay import LogReplay

        self._spec, self._add_event = spec, add_event
        self._outcome = ""
        """Once the replay has ended, "finished" or "failed"."""
        try:
            self.log = LogReplay(
                expanduser(spec.file), addresses, access, speed=spec.speed, repeat=spec.repeat,
                rdb=expanduser(spec.rdb) or None, tags=spec.tags, on_rejected=self._on_rejected,
            )  # fmt: skip
        except PlanError as error:
            raise InvalidLoadError(str(error)) from None

    async def run(self) -> None:
        """Replay the log until it ends, has a line that is not understood, or the task is cancelled."""
        from hashslot.plan.records import PlanError

        try:
            stats = await self.log.run()
        except PlanError as error:
            self._outcome = "failed"
            self._add_event("error", f"the replay has stopped: {error}")
        else:
            self._outcome = "finished"
            self._add_event("result", f"the replay has ended: {stats.served:,} served, {stats.rejected.total():,} rejected")

    def _on_rejected(self, line: int, kind: str) -> None:
        """Log the first rejected request of each `kind`, with its `line` in the log."""
        if self.log.stats.rejected[kind] == 1:
            text = f"line {line:,} of the log was rejected ({kind}). `hashslot plan` lists all such requests."
            self._add_event("error", text)

    def describe(self) -> dict[str, Any]:
        """Return a frame's "log" field: the replay's state and totals."""
        stats = self.log.stats
        has_begun = not self._spec.rdb or stats.served or stats.rejected or stats.skipped or stats.passes
        return {
            "state": self._outcome or ("running" if has_begun else "loading"),
            "passes": stats.passes,
            "keys_loaded": stats.keys_loaded,
            "served": stats.served,
            "skipped": stats.skipped,
            "rejected": dict(stats.rejected.most_common()),
            "error_replies": dict(stats.error_replies.most_common()),
        }
