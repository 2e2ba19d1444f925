"""Seeds for generated test cases: random on each run and printed, unless an environment variable sets one."""

from __future__ import annotations

import os
import random


def seed(variable: str) -> int:
    """Return the seed in the environment variable `variable`, or a random one if it is not set."""
    return int(os.environ.get(variable) or random.SystemRandom().randrange(1 << 32))


FUZZ_SEED = seed("HASHSLOT_FUZZ_SEED")
