"""Compatibility aliases for the names that moved to `hashslot.sweeps.report`."""

from hashslot.sweeps.report import *  # noqa: F403
