"""Compatibility aliases for the names that moved to `hashslot.admin.planning.moves`."""

from hashslot.admin.planning.moves import *  # noqa: F403
