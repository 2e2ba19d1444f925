"""The defaults, limits, error and warning of `hashslot plan`. Imports nothing, so that `hashslot --help` stays fast."""

DEFAULT_SHARDS = (3, 5, 8)
MAX_SHARDS = 1000
"""The largest cluster that Redis's specification recommends."""
DEFAULT_MONITOR_S = 10.0


class PlanError(Exception):
    """A source cannot be read, or an option is invalid. The message names the source and line, and says what to do."""

    def __init__(self, message: str, excerpt: str = "", remedy: str = "") -> None:
        """Create an error that reads "`message`: `excerpt`", with `remedy` on the next line.

        Put any text quoted from the user's input in `excerpt`, so that `--hide-keys` can remove it.
        """
        super().__init__(message + (excerpt and f": {excerpt}") + (remedy and f"\n{remedy}"))
        self._message, self._excerpt, self._remedy = message, excerpt, remedy

    def with_source(self, name: str) -> PlanError:
        """Return this error with the `name` of its source before the message."""
        return PlanError(f"{name}: {self._message}", self._excerpt, self._remedy)

    def without_excerpt(self) -> PlanError:
        """Return a copy of this error that hides the text quoted from the input, which may name a key (`--hide-keys`)."""
        return PlanError(self._message, self._excerpt and "(hidden by --hide-keys)", self._remedy)


def format_monitor_warning(monitor_s: float) -> str:
    """Return the warning to show before MONITOR runs on a server for `monitor_s`."""
    return f"Warning: MONITOR runs for {monitor_s:g} s, and can halve a busy server's throughput. Ctrl-C stops it."
