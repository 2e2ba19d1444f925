"""Simulated time for `hashslot.client.waiting`."""

from types import SimpleNamespace

import pytest

from hashslot.client import waiting


class WaitingClock:
    """A clock that only the pauses of a blocking wait advance. `pauses` lists them."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.pauses: list[float] = []
        monkeypatch.setattr(waiting, "ticks_ns", lambda: self.now_s * 1e9)
        monkeypatch.setattr(waiting, "time", SimpleNamespace(sleep=self.pauses.append))

    @property
    def now_s(self) -> float:
        return sum(self.pauses)
