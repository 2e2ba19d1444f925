"""Compatibility aliases for the names that moved to `hashslot.sweeps.scenario`."""

from hashslot.sweeps.scenario import *  # noqa: F403
from hashslot.sweeps.scenario import _raise_not_pickled  # noqa: F401
