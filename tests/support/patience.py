"""One factor for the deadlines of all tests. On a slow or busy machine, `HASHSLOT_TEST_PATIENCE=3` triples them.

A deadline only ends a wait that would hang. It says nothing about how fast the code under test must be.
"""

import os

PATIENCE = float(os.environ.get("HASHSLOT_TEST_PATIENCE") or 1)


class DeadlineExceeded(AssertionError):
    """A wait has expired. Unlike other failures, this one can be caused by a busy machine."""


def scale_timeout(timeout_s: float) -> float:
    """Return `timeout_s` multiplied by the factor. Only the function that does the waiting calls this."""
    return timeout_s * PATIENCE
