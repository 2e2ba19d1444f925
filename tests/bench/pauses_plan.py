"""What each part of `python -m tests.bench pauses` receives and yields."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from tests.support.processes.servers import ServerProgram

_MIN_SIZE = 1000


@dataclass(frozen=True)
class PausePlan:
    """The options for one part. `cases` are the selected ones, and `share` is the factor for sizes."""

    kinds: Sequence[ServerProgram]
    cases: Sequence[str]
    share: float
    uses_cpu_time: bool
    show_status: Callable[[str], None]

    def scale(self, size: int) -> int:
        """Return the number of keys or elements to use in place of the default `size`."""
        return max(_MIN_SIZE, round(size * self.share))


@dataclass(frozen=True)
class PauseRow:
    """The results of one case, by column heading. `failure` names the limit that the case missed, if any."""

    case: str
    results: dict[str, str | float]
    failure: str = ""
