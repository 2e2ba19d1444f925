"""The defaults, limits, error and warning of `hashslot plan`. Imports nothing, so that `hashslot --help` stays fast."""

DEFAULT_SHARDS = (3, 5, 8)
MAX_SHARDS = 1000
"""The largest cluster that Redis's specification recommends."""
DEFAULT_MONITOR_S = 10.0


class PlanError(Exception):
    """A source cannot be read, or an option is invalid. The message names the source and line, and says what to do."""


def format_monitor_warning(monitor_s: float) -> str:
    """Return the warning to show before MONITOR runs on a server for `monitor_s`."""
    return f"Warning: MONITOR runs for {monitor_s:g} s, and can halve a busy server's throughput. Ctrl-C stops it."
