"""Share the event loop between clients and background work, such as saving, loading, expiry and indexing. No I/O.

Redis forks or uses threads for most of this work. Here each job proceeds in short steps, and all jobs together get one
turn per event-loop iteration, so that a client's wait does not grow with their number. Within a turn, and from one turn
to the next, the jobs take steps in rotation.
"""

from collections import deque
from collections.abc import Callable

Job = Callable[[], int | None]
"""Takes one step. Returns the milliseconds to wait before the next step (usually 0), or None if no work is left."""

STEP_NS = 1_000_000
"""About how long a step may take."""
BUDGET_NS = 2_000_000
"""No step starts later than this in a turn, unless the jobs have yet to get their share (`compute_share_ns`)."""
MAX_SHARE_NS, MAX_URGENT_SHARE_NS = 25_000_000, 1_000_000_000
"""These bound the wait of clients and of the bus after a slow command, or after the process has been suspended."""
REST_AFTER_NS, REST_MS = 3_000_000, 1
"""How often, and for how long, the jobs rest for a disk thread. An event loop that never sleeps keeps the GIL from it."""


def compute_share_ns(others_ns: int, others_cpu_ns: int, is_urgent: bool) -> tuple[int, int]:
    """Return how long background jobs should run in this turn, as elapsed time and as CPU time, in ns.

    The times are proportional to `others_ns` and `others_cpu_ns`, which other work has taken since the last turn. Otherwise
    busy clients would starve the jobs: answering them all can take as long as a hundred steps.
    """
    if is_urgent:
        return min(4 * others_ns, MAX_URGENT_SHARE_NS), 2 * others_cpu_ns
    return min(others_ns // 4, MAX_SHARE_NS), 0


class Scheduler:
    """Runs a node's background jobs. A job that raises an exception ends, and the event loop logs the exception."""

    def __init__(
        self,
        call_later: Callable[[int, Callable[[], None]], None],
        ticks_ns: Callable[[], int],
        cpu_ns: Callable[[], int],
        is_disk_busy: Callable[[], bool],
        is_script_busy: Callable[[], bool],
    ) -> None:
        """Create the scheduler that runs background jobs in short steps between client requests, with no jobs yet.

        `call_later` and `ticks_ns` are the timer and monotonic clock of `NodeIO`. `cpu_ns` returns this thread's CPU time.
        """
        self._call_later, self._ticks_ns, self._cpu_ns = call_later, ticks_ns, cpu_ns
        self._is_disk_busy, self._is_script_busy = is_disk_busy, is_script_busy
        self._jobs: dict[Job, bool] = {}
        """The unfinished jobs, and whether each has been started again since its latest step began."""
        self._urgent: set[Job] = set()
        self._ready: deque[Job] = deque()
        self._has_turn = False
        """Whether a turn is running or scheduled. It is whenever a job is ready."""
        self._yielded_ns = self._yielded_cpu_ns = self._unrested_ns = 0

    def start(self, job: Job, delay_ms: int = 0, *, is_urgent: bool = False) -> None:
        """Start the background `job` after `delay_ms`. If it is already running, make sure that it takes another step.

        Set `is_urgent` if the node is of little use until the job ends. Background jobs then get most of the time.
        """
        is_new, self._jobs[job] = job not in self._jobs, True
        if is_urgent:
            self._urgent.add(job)
        if is_new:
            self._enqueue(job, delay_ms)

    def start_now(self, job: Job) -> None:
        """Start the background `job` like `start`, but run its first step before returning if it is not already running.

        Use this for work that one step usually completes.
        """
        if (delay_ms := 0 if job in self._jobs else job()) is not None:
            self.start(job, delay_ms)

    def is_running(self, job: Job) -> bool:
        """Return whether `job` has been started and has not ended."""
        return job in self._jobs

    def _enqueue(self, job: Job, delay_ms: int) -> None:
        """Append the background `job` to the queue of runnable jobs once `delay_ms` has passed, or at once if that is 0."""
        if delay_ms:
            self._call_later(delay_ms, lambda: self._enqueue(job, 0))
            return
        self._ready.append(job)
        if not self._has_turn:
            self._schedule_turn()

    def _schedule_turn(self) -> None:
        """Schedule the background jobs to run in the next event-loop iteration.

        If they have run for `REST_AFTER_NS` without a pause and a disk thread is busy, they first wait for `REST_MS`.
        """
        rest_ms = 0
        if self._unrested_ns >= REST_AFTER_NS and self._is_disk_busy():
            rest_ms, self._unrested_ns = REST_MS, 0
        self._has_turn = True
        self._yielded_ns, self._yielded_cpu_ns = self._ticks_ns() + rest_ms * 1_000_000, self._cpu_ns()
        self._call_later(rest_ms, self._run_turn)

    def _run_turn(self) -> None:
        """Run steps of the ready background jobs in rotation, and then yield to the event loop.

        Each job gets one step unless `BUDGET_NS` runs out. Further steps follow until the time from `compute_share_ns` is
        used.
        """
        began_ns, began_cpu_ns = self._ticks_ns(), self._cpu_ns()
        others_ns, others_cpu_ns = began_ns - self._yielded_ns, began_cpu_ns - self._yielded_cpu_ns
        unserved, spent_ns = len(self._ready), 0
        try:
            while self._ready and not self._is_script_busy():
                self._run_step(self._ready.popleft())
                unserved, spent_ns = unserved - 1, self._ticks_ns() - began_ns
                if unserved > 0 and spent_ns < BUDGET_NS:
                    continue
                share_ns, cpu_share_ns = compute_share_ns(others_ns, others_cpu_ns, bool(self._urgent))
                if spent_ns >= share_ns and (not cpu_share_ns or self._cpu_ns() - began_cpu_ns >= cpu_share_ns):
                    break
        finally:
            self._has_turn = False
            self._unrested_ns += spent_ns
            if self._ready:
                self._schedule_turn()

    def _run_step(self, job: Job) -> None:
        """Call the background `job` once, and queue it again if it has more work or was started again meanwhile."""
        self._jobs[job], delay_ms = False, None
        try:
            delay_ms = job()
        finally:
            if delay_ms is not None or self._jobs[job]:
                self._enqueue(job, delay_ms or 0)
            else:
                del self._jobs[job]
                self._urgent.discard(job)
