"""How an operation on a cluster reports to its caller. Performs I/O: the terminal.

An operation that takes a `Reporter` returns its result, and gives the reporter its plan, its questions and its progress. The
commands pass a `TerminalReporter`, and the lab, the experiments and the fixtures a plain one.
"""

import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from hashslot.admin import display
from hashslot.admin.interrupt import InterruptHandler
from hashslot.admin.options import confirm_plan
from hashslot.formats.host_port import HostPort
from hashslot.formats.printing import echo
from hashslot.formats.progress import ProgressBar
from hashslot.formats.quantities import format_count
from hashslot.health.checks import KeyCounts, Problem
from hashslot.health.observed import ObservedCluster
from hashslot.placement.layout import PlannedShard
from hashslot.placement.load_plan import LoadPlan
from hashslot.placement.moves import Move
from hashslot.placement.repairs import RepairPlan
from hashslot.placement.slot_loads import SlotLoads


class Reporter:
    """Accepts every plan, and shows nothing.

    Attributes:
        dry_run: Whether `confirm` is going to refuse, because the plan is only to be shown.
        is_previewing: Whether a user reads the plan before anything moves, so that estimates are worth their cost.
        interrupt: Stops a move of slots between two steps.
        slots_moved, keys_moved: The progress of the latest moves.
    """

    dry_run = is_previewing = False

    def __init__(self) -> None:
        """Create the reporter of one operation."""
        self.interrupt = InterruptHandler(self.report)
        self.slots_moved = self.keys_moved = 0
        self._moving = threading.Lock()

    def report(self, *lines: str) -> None:
        """Receive `lines` about the plan or its progress."""

    def report_moves(
        self, observed: ObservedCluster, moves: Sequence[Move], protocols: Sequence[str], keys: KeyCounts
    ) -> None:
        """Receive the planned `moves` in the `observed` cluster, the protocol of each, and the `keys` in their slots."""

    def report_layout(self, shards: Sequence[PlannedShard], zones: Mapping[HostPort, str]) -> None:
        """Receive the `shards` of a planned cluster, and the availability zone of each node."""

    def report_loads(self, observed: ObservedCluster, loads: SlotLoads, plan: LoadPlan, by: str) -> None:
        """Receive the `loads` of the `observed` cluster, and a `plan` that evens out their metric `by`."""

    def report_repairs(self, observed: ObservedCluster, plan: RepairPlan) -> None:
        """Receive the `plan` to repair the `observed` cluster."""

    def report_problems(self, problems: Sequence[Problem]) -> None:
        """Receive the `problems` that a plan would have, or that an operation has left."""

    def confirm(self, question: str = "Continue?") -> bool:
        """Return whether to run the plan that has been reported."""
        return True

    @contextmanager
    def track_moves(self, slots: int, keys: int) -> Iterator[None]:
        """Follow the block, which moves that many `slots` and `keys`, calls `advance`, and obeys `interrupt`."""
        self.slots_moved = self.keys_moved = 0
        with self._moving:
            yield

    def advance(self, slots: int, keys: int) -> None:
        """Note that `slots` more slots and `keys` more keys have moved."""
        self.slots_moved += slots
        self.keys_moved += keys

    def stop_moves(self) -> None:
        """Stop the moves that another thread runs, and wait until they have left no slot open."""
        self.interrupt.stop_requested = True
        with self._moving:
            return


class TerminalReporter(Reporter):
    """Prints the plan, asks the user, shows a progress bar, and lets Ctrl-C stop a move."""

    report_layout = staticmethod(display.print_layout)
    report_loads = staticmethod(display.print_loads)
    report_repairs = staticmethod(display.print_repairs)
    report_problems = staticmethod(display.print_problems)

    def __init__(self, yes: bool = False, dry_run: bool = False) -> None:
        """Create a reporter for a command with these values of --yes and --dry-run."""
        super().__init__()
        self._yes = yes
        self.dry_run = dry_run
        self.is_previewing = dry_run or not yes

    def report(self, *lines: str) -> None:
        """Print `lines`."""
        for line in lines:
            echo(line)

    def report_moves(
        self, observed: ObservedCluster, moves: Sequence[Move], protocols: Sequence[str], keys: KeyCounts
    ) -> None:
        """Print the `moves`, and each primary's number of slots before and after them."""
        display.print_moves(observed, moves, protocols, keys)
        display.print_slot_counts(observed, moves)

    def confirm(self, question: str = "Continue?") -> bool:
        """Ask `question` unless the options answer it. Exits with status 1 if the user declines."""
        return confirm_plan(self._yes, self.dry_run, question)

    @contextmanager
    def track_moves(self, slots: int, keys: int) -> Iterator[None]:
        """Show a bar during the block, and then print how many slots have moved."""
        self._totals = slots, keys
        try:
            with super().track_moves(slots, keys), self.interrupt, ProgressBar("slots", slots, "count") as self._bar:
                yield
        finally:
            self.report(f"{format_count(self.slots_moved, 'slot')} done.")

    def advance(self, slots: int, keys: int) -> None:
        """Move the bar."""
        super().advance(slots, keys)
        all_slots, all_keys = self._totals
        description = f"slots, and {self.keys_moved:,} of {all_keys:,} keys" if all_keys else "slots"
        self._bar.update(self.slots_moved, all_slots, description)
