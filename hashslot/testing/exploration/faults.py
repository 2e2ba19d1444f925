"""The faults of an exploration, its options, and the plan of one run with its textual ID. No I/O."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from enum import Enum
from math import inf
from urllib.parse import quote, unquote, unquote_to_bytes

from hashslot.formats.units import parse_duration
from hashslot.node.rehearse.trace import Breakpoint, RequestOutcome

RUNS_MAX = 500
_UNKNOWN_BLOCK_S = 600.0
_TIMEOUT_S_MAX = 3600
_INJECTION_ID = re.compile(r"([a-z-]+)/([^/]+)/([^/]*)/([1-9]\d{0,8})([rw]e?)?")


class Fault(Enum):
    """A fault that happens at one request, under the name that users give it."""

    CLOSED = "closed"
    LOST_REPLY = "lost-reply"
    LATE_REPLY = "late-reply"
    CRASH_BEFORE = "crash-before"
    CRASH_AFTER = "crash-after"
    SLOT_MOVE = "slot-move"
    DOWNTIME = "downtime"
    FAILED_REQUEST = "failed-request"
    FAILED_REPLY = "failed-reply"
    TIMED_OUT_REQUEST = "timed-out-request"
    LOST_WRITE = "lost-write"
    STALE_REPLICA = "stale-replica"
    OOM = "oom"
    OUTAGE = "outage"


DEFAULT_FAULTS = (
    Fault.CLOSED, Fault.LOST_REPLY, Fault.LATE_REPLY, Fault.CRASH_BEFORE, Fault.CRASH_AFTER, Fault.SLOT_MOVE, Fault.DOWNTIME,
    Fault.FAILED_REQUEST, Fault.FAILED_REPLY, Fault.TIMED_OUT_REQUEST,
)  # fmt: skip
"""These lose no acknowledged write. All but the last four are over when the client notices them."""
FAILED_REQUEST_FAULTS = frozenset((Fault.FAILED_REQUEST, Fault.TIMED_OUT_REQUEST))
"""These keep one request from ever running. They differ only in the client's error."""
FAILED_CALL_FAULTS = FAILED_REQUEST_FAULTS | {Fault.FAILED_REPLY}
"""These fail each retry of one request, while all other requests work."""
UNAVOIDABLE_FAULTS = FAILED_CALL_FAULTS | {Fault.DOWNTIME}
"""These outlast a client's retries, so that the application gets an error."""
REPLY_FAULTS = frozenset((Fault.LOST_REPLY, Fault.LATE_REPLY, Fault.CRASH_AFTER, Fault.FAILED_REPLY))
"""These happen after the request has run. The others begin before it."""
WRITE_FAULTS = frozenset(
    (Fault.LOST_REPLY, Fault.CRASH_AFTER, Fault.FAILED_REPLY, Fault.LOST_WRITE, Fault.STALE_REPLICA, Fault.OOM)
)
"""At a request without effect, these do nothing or equal another fault."""
LASTING_FAULTS = UNAVOIDABLE_FAULTS | {Fault.STALE_REPLICA, Fault.OOM, Fault.OUTAGE}
"""These last until the end of the block, or up to a time limit."""
UNRETRIED_FAULTS = frozenset((Fault.CRASH_AFTER,))
"""The option `retry` adds no retry after these. It would otherwise hide what the application does if a write fails."""
LASTING_S_MAX = 30.0
"""A lasting fault ends after this time, because a client may retry or wait for ever."""
UNKNOWN_TIMEOUT_S = 1.0
"""How long a reply is withheld to find out whether a client has a timeout."""
DOWNTIME_S_MAX = 2.0
UNOBSERVED_RETRIES_S_MAX = 15.0
"""How long a request fails at most if its client is in another process, which keeps its pauses between retries."""
NO_SLOTS = "a standalone server has no slots"
"""The only reason for leaving out a default fault that is not worth reporting."""


def choose_duration_s(fault: Fault, *, is_call_known: bool) -> float:
    """Return after how many seconds the lasting `fault` usually ends. `is_call_known` refers to its request."""
    if fault in FAILED_CALL_FAULTS and not is_call_known:
        return UNOBSERVED_RETRIES_S_MAX
    return DOWNTIME_S_MAX if fault in UNAVOIDABLE_FAULTS else LASTING_S_MAX


def parse_faults(names: str | Iterable[str]) -> list[Fault]:
    """Return the faults with `names`. In one string, commas separate them.

    Raises: ValueError if a name is unknown.
    """
    faults = []
    for name in names.split(",") if isinstance(names, str) else names:
        try:
            faults.append(Fault(str(name).strip().lower().replace("_", "-")))
        except ValueError:
            raise ValueError(f"Unknown fault {name!r}. Choose from {', '.join(fault.value for fault in Fault)}.") from None
    return faults


@dataclass(frozen=True, slots=True)
class ExploreOptions:
    """The checked arguments of `explore`.

    Attributes:
        named: Those of `faults` that the user has asked for by name.
        counts_errors: Whether a run that ends in the injected error is counted instead of failed.
        allow: Further exceptions that count as the injected error, once a fault has fired.
        strict: Whether warnings fail the test.
        retry: Whether every client of redis-py and valkey-py retries at least once.
        knows_errors: Whether a run's exception is available, and not only a message from another process.
    """

    faults: tuple[Fault, ...] = DEFAULT_FAULTS
    named: tuple[Fault, ...] = ()
    pairs: bool = False
    timeout_s: float | None = None
    ignored: tuple[bytes, ...] = ()
    max_runs: int = RUNS_MAX
    counts_errors: bool = False
    allow: tuple[type[BaseException], ...] = ()
    strict: bool = False
    retry: bool = False
    knows_errors: bool = True

    @property
    def unavoidable_faults(self) -> frozenset[Fault]:
        """The default `UNAVOIDABLE_FAULTS`. Downtime ends with its block, and would break a whole test's checks.

        A timed-out request is planned later, if a failed request has shown that the kind of error matters.
        """
        return frozenset((Fault.FAILED_REQUEST, Fault.FAILED_REPLY) if self.counts_errors else (Fault.DOWNTIME,))

    def name_option(self, name: str) -> str:
        """Return the option `name` as the user writes it: as a flag of pytest for a whole test, or else as an argument."""
        return f"--hashslot-explore-{name.replace('_', '-')}" if self.counts_errors else f"`{name}`"


def read_seconds(given: float | str | None, name: str) -> float | None:
    """Return the duration `given` for the option `name` in seconds. A string may have a unit, as in "500ms".

    Raises: ValueError if a string is not a duration.
    """
    if not isinstance(given, str):
        return given
    try:
        return parse_duration(given, "s")
    except ValueError:
        raise ValueError(f"{name} is {given!r}, which is not a time above 0 seconds, such as 500ms, 30s or 2min.") from None


def build_options(
    faults: str | Iterable[str] | None = None,
    also: str | Iterable[str] = (),
    pairs: bool = False,
    timeout: float | str | None = None,
    ignore: str | bytes | Iterable[str | bytes] = (),
    max_runs: int | None = None,
    strict: bool = False,
    retry: bool = False,
) -> ExploreOptions:
    """Validate the arguments of `explore`, and return them as `ExploreOptions`.

    Raises: ValueError if one is invalid.
    """
    named = (*parse_faults(faults or ()), *parse_faults(also))
    chosen = tuple(fault for fault in Fault if fault in named or (faults is None and fault in DEFAULT_FAULTS))
    if not chosen:
        raise ValueError("No fault is selected. Leave `faults` out for the default ones.")
    timeout_s = read_seconds(timeout, "timeout")
    if timeout_s is not None and not 0 < timeout_s <= _TIMEOUT_S_MAX:
        raise ValueError(f"The timeout must be above 0 and at most {_TIMEOUT_S_MAX} seconds.")
    if max_runs is not None and max_runs < 1:
        raise ValueError("The limit on runs must be 1 or more.")
    patterns = [ignore] if isinstance(ignore, str | bytes) else ignore
    ignored = tuple(pattern.encode() if isinstance(pattern, str) else pattern for pattern in patterns)
    return ExploreOptions(chosen, named, pairs, timeout_s, ignored, max_runs or RUNS_MAX, strict=strict, retry=retry)


@dataclass(frozen=True, slots=True)
class Injection:
    """A fault, and the request at which it happens, counted from the start of the block or from the previous fault.

    `block_s` is how long the block lasts without faults. It is not part of the ID, so a replay assumes a long block.
    With `only_delay_s`, the request is held for that time instead of getting the fault.
    `usual_statuses` is as in `Recording`, and is not part of the ID either.
    A late reply does not fire if it would have to wait for a timeout above `wait_s_max`.
    """

    fault: Fault
    breakpoint: Breakpoint
    block_s: float = field(default=_UNKNOWN_BLOCK_S, compare=False)
    only_delay_s: float = 0
    usual_statuses: tuple[int, ...] = field(default=(), compare=False)
    wait_s_max: float = field(default=inf, compare=False)

    def __str__(self) -> str:
        """Return the ID of this planned fault as fault/command/key/position, such as `lost-reply/decrby/balance/1w`."""
        at = self.breakpoint
        position = f"{at.ordinal}{at.outcome.value if at.outcome else ''}"
        return "/".join((self.fault.value, quote(at.command), quote(at.pattern, safe=":*{}"), position))


@dataclass(frozen=True, slots=True)
class RunPlan:
    """The faults of one run. `block` is the number of the test's block, or the fixture's name for a whole body."""

    block: str = "1"
    injections: tuple[Injection, ...] = ()

    def __str__(self) -> str:
        """Return the ID that replays this run."""
        return "+".join(map(str, self.injections)) + ("" if self.block == "1" else f"@{self.block}")

    @classmethod
    def parse(cls, text: str) -> RunPlan:
        """Parse the run ID `text`, such as `closed/get/stock/1`, into the plan of the faults to inject in that run.

        Raises: ValueError if it is invalid.
        """
        parts, _, block = text.strip().partition("@")
        injections = []
        for part in parts.split("+"):
            found = _INJECTION_ID.fullmatch(part)
            if found is None or ((fault := parse_faults(found[1])[0]) in REPLY_FAULTS) != bool(found[5]):
                raise ValueError(f"{text!r} is not the ID of a run. Copy one from a report, such as closed/get/stock/1.")
            outcome = RequestOutcome(found[5]) if found[5] else None
            at = Breakpoint(unquote(found[2]), unquote_to_bytes(found[3]), int(found[4]), outcome)
            injections.append(Injection(fault, at))
        return cls(block or "1", tuple(injections))
