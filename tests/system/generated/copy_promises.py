"""Judges which copy of a list wins in asynchronous mode. No I/O.

No sync may overwrite a better copy that was reachable, and no abandoned history may replace later writes.

A *takeover* is a promotion, or the moment at which a restarted primary first serves. It gives up the acknowledged values
that its node lacks. A copy is *better* if it has some of those. A copy has an *abandoned history* if it also has values
that the better one lacks. A loss counts once a sync replaces the better copy, so values that a crash has destroyed are
excused.
"""

from collections.abc import Collection
from dataclasses import dataclass

from tests.support.simulated.actors import Finding


@dataclass(frozen=True)
class Takeover:
    """The circumstances in which `host` began to lead its shard."""

    host: str
    at_s: float
    values: frozenset[int]
    reachable: Collection[str] = ()
    """The other hosts of the shard that had been running and connected for long enough to answer."""
    is_after_restart: bool = False
    """Whether a restarted primary was there to decide. Otherwise this is an ordinary failover, which may lose a tail."""
    is_from_file: bool = False
    """Whether `host` had neither served nor synced since it started."""


@dataclass(frozen=True)
class _Loss:
    takeover: Takeover
    values: frozenset[int]
    former_primary: str


class CopyPromises:
    """The values of one list that the best copy must keep."""

    def __init__(self) -> None:
        self._primary = ""
        self._kept: set[int] = set()
        """The acknowledged values that every primary has had since."""
        self._losses: list[_Loss] = []

    def on_acknowledged(self, host: str, value: int) -> None:
        self._primary = host
        self._kept.add(value)

    def on_takeover(self, takeover: Takeover) -> None:
        if lost := self._kept - takeover.values:
            self._losses.append(_Loss(takeover, frozenset(lost), self._primary))
        self._kept &= takeover.values
        self._primary = takeover.host

    def judge_sync(self, host: str, values: Collection[int], offered: Collection[int]) -> Finding | None:
        """Return a finding if `host` must not replace its `values` with the `offered` ones."""
        for loss in self._losses:
            takeover = loss.takeover
            overwritten = loss.values.intersection(values).difference(offered)
            if not overwritten:
                continue
            details = f"{host} loses {_describe(overwritten)} to {takeover.host}, which took over at {takeover.at_s:.3f} s"
            was_reachable = host in takeover.reachable
            has_reverted = takeover.is_from_file and host == loss.former_primary
            abandoned = takeover.values.difference(values)
            if abandoned and (was_reachable or has_reverted):
                return Finding("abandoned history won", f"{details} with {_describe(abandoned)}")
            if was_reachable and takeover.is_after_restart:
                return Finding("better copy overwritten", details)
        return None

    def judge_early_sync(self, host: str, values: Collection[int], offered: Collection[int]) -> Finding | None:
        """Like `judge_sync`, for a sync from a restarted primary that has not served, and so has given up nothing yet."""
        if overwritten := self._kept.intersection(values).difference(offered):
            return Finding("better copy overwritten", f"{host} loses {_describe(overwritten)} before its primary has served")
        return None


def _describe(values: Collection[int]) -> str:
    return f"{len(values)} values from {min(values)} to {max(values)}"
