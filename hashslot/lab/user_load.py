"""The user's own traffic as the lab's load: the keys of a file, or the replay of a log. Performs I/O: files and sockets.

The readers are imported when they are used, because they load the whole command table.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cache
from os.path import expanduser
from typing import TYPE_CHECKING, Any

from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.cluster.slots import key_slot
from hashslot.lab.load_spec import InvalidLoadError, LoadSpec, ReplaySpec

if TYPE_CHECKING:
    from hashslot.plan.operations import LoggedOperation

_MAX_NAMES, _MAX_NAME_BYTES = 4, 60
"""The most commands or keys that an event lists, and the length at which it shortens one."""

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


def describe_operation(operation: LoggedOperation, tags: Iterable[str]) -> str:
    """Return the commands of `operation` and its keys as `tags` rename them, such as "MULTI (GET, SET) on a, b".

    Keys of different slots come first, so that a shortened list still shows the conflict.
    """
    from hashslot.plan.tagging.tags import compile_tags

    name, *parts = (each.request.args[0].upper() for each in operation.flatten())
    keys = list(map(compile_tags(tags).rename, operation.list_used_keys()))
    first_of_slot: dict[int, bytes] = {}
    for key in keys:
        first_of_slot.setdefault(key_slot(key), key)
    commands = _list_names([name]) + (f" ({_list_names(parts)})" if parts else "")
    return f"{commands} on {_list_names([*first_of_slot.values(), *keys])}" if keys else commands


def _list_names(names: Iterable[bytes]) -> str:
    """Return the first few distinct `names` as printable text."""
    distinct = list(dict.fromkeys(names))
    shown = [
        repr(name[:_MAX_NAME_BYTES].decode(errors="replace"))[1:-1] + ("..." if len(name) > _MAX_NAME_BYTES else "")
        for name in distinct[:_MAX_NAMES]
    ]
    return ", ".join(shown) + (f" and {len(distinct) - _MAX_NAMES:,} more" if len(distinct) > _MAX_NAMES else "")


class LabReplay:
    """Runs the replay of a log, and reports its progress to the timeline and in frames.

    Attributes:
        log: The replay itself, which has the totals.
    """

    def __init__(
        self,
        spec: ReplaySpec,
        addresses: Collection[Address],
        access: ConnectOptions,
        add_event: AddEvent,
        timeout_s: float = 1.0,
    ) -> None:
        """Create a replay of the request log that `spec` names, for the nodes at `addresses` and the login `access`.

        Raises: InvalidLoadError if a file cannot be replayed.
        """
        from hashslot.plan.records import PlanError
        from hashslot.plan.replaying.replay import LogReplay

        self._spec, self._add_event = spec, add_event
        self._outcome = ""
        """Once the replay has ended, "finished" or "failed"."""
        try:
            self.log = LogReplay(
                expanduser(spec.file), addresses, access, speed=spec.speed, repeat=spec.repeat,
                rdb=expanduser(spec.rdb) or None, tags=spec.tags, timeout_s=timeout_s, on_rejected=self._on_rejected,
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
            self._add_event("error", f"the replay has stopped: {error}".replace("`", '"'))
        else:
            self._outcome = "finished"
            self._add_event("result", f"the replay has ended: {stats.served:,} served, {stats.rejected.total():,} rejected")

    def _on_rejected(self, line: int, kind: str) -> None:
        """Log the first rejected request of each `kind`, with its `line` in the log."""
        if self.log.stats.rejected[kind] == 1:
            request = describe_operation(self.log.stats.first_rejected[kind], self._spec.tags)
            advice = "Run hashslot plan on the log to list all such requests."
            self._add_event("error", f"line {line:,} of the log was rejected ({kind}): {request}. {advice}")

    def describe(self) -> dict[str, Any]:
        """Return the replay's state and its counts of requests, for the "log" field of the lab's cluster snapshot."""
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
