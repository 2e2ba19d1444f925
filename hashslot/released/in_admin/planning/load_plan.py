"""Compatibility aliases for the names that moved to `hashslot.placement.load_plan`."""

from hashslot.placement.load_plan import *  # noqa: F403
