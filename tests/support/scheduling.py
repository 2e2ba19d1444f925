"""How a parallel run (`pytest -n`) distributes the tests.

The tests of a file share fixtures, and some build on each other, so one worker runs a whole file in order.
"""

from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

WHOLE_DIRECTORIES = (
    "tests/deploy/containers/",  # One Docker engine and its image, and the ports 7000 to 7005.
    "tests/conventions/",  # The parsed source code.
)
"""Directories that one worker runs as a whole, because of what their files share."""

SAME_WORKER = {"tests/deploy/kubernetes/": "tests/deploy/containers/"}
"""Directories that run in the unit of another. These two each start a Docker engine, and a machine can have only one."""

CPU_BOUND = ("tests/system/generated/", "tests/system/resources/test_complexity.py", "tests/system/simulation/")
"""Long tests that hardly ever wait. The first worker prefers them, to use the CPU while the others wait for processes."""

LONGEST_FIRST = (
    "tests/deploy/containers/",
    "tests/system/applications/",
    "tests/hashslot/",
    "tests/system/faults/",
    "tests/system/interop/",
    *CPU_BOUND,
    "tests/system/",
    "tests/conventions/",
    "tests/node/types/",
)
"""The order in which tests start, so that no long file is left for the end. All others follow."""


def get_start_rank(test_id: str) -> int:
    """Return the position of a test's directory or file in `LONGEST_FIRST`."""
    return next((rank for rank, path in enumerate(LONGEST_FIRST) if test_id.startswith(path)), len(LONGEST_FIRST))


class UnitScheduling(LoadFileScheduling):
    """Gives a worker one file at a time, or one of the `WHOLE_DIRECTORIES`."""

    def _assign_work_unit(self, node: WorkerController) -> None:
        if node.gateway.id == "gw0" and (
            unit := next((each for each in self.workqueue if each.startswith(CPU_BOUND)), None)
        ):
            self.workqueue.move_to_end(unit, last=False)
        super()._assign_work_unit(node)

    def _split_scope(self, nodeid: str) -> str:
        for path, unit in SAME_WORKER.items():
            if nodeid.startswith(path):
                return unit
        return next((path for path in WHOLE_DIRECTORIES if nodeid.startswith(path)), None) or super()._split_scope(nodeid)
