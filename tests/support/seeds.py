"""Seeds for generated test cases: random on each run and printed, unless an environment variable sets one."""

import os
import random


def seed(variable: str) -> int:
    """Return the seed in the environment variable `variable`. If it is not set, set a random one, which workers inherit."""
    os.environ[variable] = os.environ.get(variable) or str(random.SystemRandom().randrange(1 << 32))
    return int(os.environ[variable])


FUZZ_SEED = seed("HASHSLOT_FUZZ_SEED")
ORACLE_SEED = seed("HASHSLOT_ORACLE_SEED")


def seeded_random(salt: str) -> random.Random:
    """Return a random generator that depends on the fuzz seed and on `salt`."""
    return random.Random(f"{FUZZ_SEED} {salt}")
