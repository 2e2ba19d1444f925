"""Keeps the retry timers of redis-py and valkey-py running under freezegun, so that they find a new primary.

The cluster clients space their topology refreshes by `time.monotonic`, and the asyncio clients wait between retries by the
event loop's clock. freezegun stops both. Its ignore list is no remedy, because that also applies to application code that a
client calls back. So the names that the clients' own modules use are replaced instead.
"""

import asyncio
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import import_module
from typing import Any


class PatchedView:
    """A view of a module or another object, in which some attributes are replaced."""

    def __init__(self, original: object, **replacements: Any) -> None:
        """Create a proxy for `original` in which the attributes named in `replacements` have other values."""
        vars(self).update(replacements, _original=original)

    def __getattr__(self, name: str) -> Any:
        """Return the original's current attribute `name`."""
        return getattr(self._original, name)


@contextmanager
def use_real_client_timers(freezegun: Any) -> Iterator[None]:
    """Patch redis-py and valkey-py inside the context, so that their timers keep running while the time is frozen.

    `freezegun` is the module `freezegun.api`.
    """

    def read_monotonic() -> float:
        """Return the real monotonic time, even while freezegun has frozen the clock."""
        shown = time.monotonic()  # With `auto_tick_seconds`, each reading moves the time that the application sees.
        return float(freezegun.real_monotonic()) if freezegun.freeze_factories else shown

    async def sleep(seconds: float) -> None:
        """Sleep for `seconds` of real time, using a thread if freezegun has stopped the event loop's clock."""
        await (asyncio.to_thread(time.sleep, seconds) if freezegun.freeze_factories and seconds else asyncio.sleep(seconds))

    replacements = (
        ("redis.cluster", "time", PatchedView(time, monotonic=read_monotonic)),
        ("redis.asyncio.cluster", "time", PatchedView(time, monotonic=read_monotonic)),
        ("redis.asyncio.cluster", "asyncio", PatchedView(asyncio, sleep=sleep)),
        ("redis.asyncio.retry", "sleep", sleep),
        ("valkey.asyncio.cluster", "asyncio", PatchedView(asyncio, sleep=sleep)),
        ("valkey.asyncio.retry", "sleep", sleep),
    )
    with ExitStack() as patches:
        for module_name, name, replacement in replacements:
            with suppress(ImportError, AttributeError):  # The library is old, or not installed.
                module = import_module(module_name)
                patches.callback(setattr, module, name, getattr(module, name))
                setattr(module, name, replacement)
        yield
