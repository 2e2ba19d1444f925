"""Compatibility aliases for the names that moved to `hashslot.admin.planning.load_plan`."""

from hashslot.admin.planning.load_plan import *  # noqa: F403
