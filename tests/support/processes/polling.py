"""Wait for something that happens in another process, by polling it with a deadline."""

import time
from collections.abc import Callable

import redis

from tests.support.patience import DeadlineExceeded, scale_timeout


class GiveUp(Exception):
    """Raised by a condition that can no longer become true, for example because its process has exited."""


def until[T](
    holds: Callable[[], T],
    what: str,
    timeout_s: float = 20.0,
    *,
    interval_s: float = 0.02,
    details: Callable[[], str] = str,
) -> T:
    """Call `holds` until it returns a true value, and return that value.

    A failed assertion or an error of a client or socket counts as false.

    Raises: DeadlineExceeded after the scaled `timeout_s`, or a plain AssertionError if `holds` raises `GiveUp` or its
        last call has failed an assertion. The message has `what`, the last error and `details()`.
    """
    began_s, reason = time.monotonic(), ""

    def describe_failure() -> str:
        return f"not {what} after {time.monotonic() - began_s:.0f} s{reason}\n{details()}".rstrip()

    while True:
        has_failed_assertion = False
        try:
            if found := holds():
                return found
        except (redis.RedisError, OSError, AssertionError) as error:
            reason = f": {error!r}"
            has_failed_assertion = type(error) is AssertionError
        except GiveUp as error:
            reason = f": {error}"
            raise AssertionError(describe_failure()) from None
        if time.monotonic() - began_s > scale_timeout(timeout_s):
            raise (AssertionError if has_failed_assertion else DeadlineExceeded)(describe_failure())
        time.sleep(interval_s)
