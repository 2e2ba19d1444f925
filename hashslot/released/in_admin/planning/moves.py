"""Compatibility aliases for the names that moved to `hashslot.placement.moves`."""

from hashslot.placement.moves import *  # noqa: F403
