"""Send boundary values to every write command, and compare the primary with its replica, its AOF and its RDB file.

    python -m tests.node.persistence.boundary_values [COMMAND ...]

The nodes are those of `round_trip.py`. An error reply propagates nothing, so a failed command that has changed a key shows
as a difference.
"""

import sys

from tests.support.engines.fake_time import CLOCK

if __name__ == "__main__":
    CLOCK.install()

import logging
import os
from pathlib import Path
from tempfile import TemporaryDirectory

from hashslot.node.protocol.registry import Command
from tests.node.persistence.round_trip import COUNTS, FailureLog, RoundTrip
from tests.support.generators.boundary_requests import BoundaryCase, generate_cases, list_write_commands

_SETTINGS = {"save": "", "proto-max-bulk-len": "1mb", "maxmemory": "250mb"}
"""The limits make a node refuse the sizes that are valid, but would take gigabytes."""


class BoundaryTrip(RoundTrip):
    """A primary and its replica that get the cases of one command."""

    def __init__(self, directory: Path, *, clustered: bool) -> None:
        super().__init__(0, directory, _SETTINGS, clustered=clustered)

    def run_cases(self, cases: list[BoundaryCase]) -> int:
        """Send each request twice, so that sums overflow too. Compare the copies, and return how many were accepted."""
        self._attach_replica()
        self._settle()
        self._primary.node.config.set_many(_SETTINGS)
        accepted = 0
        for case in cases:
            self._send(0, case.setup)
            self._advance(0)
            self._send(0, [case.request, case.request])
            self._advance(0)
            client = self._clients[0]
            replies = client.take()
            assert b"internal error" not in replies, case.request
            accepted += not replies.startswith(b"-")
            if self._primary.node.blocking.list_requests():
                client.close()
        self._settle()
        self._compare()
        return accepted


def check_command(command: Command, log: FailureLog) -> None:
    """Run the cases of `command`, and add what goes wrong to `log`."""
    if not (cases := list(generate_cases(command))):
        return
    COUNTS.update(commands=1, cases=len(cases))
    with TemporaryDirectory() as directory:
        trip = BoundaryTrip(Path(directory), clustered="slot" in command.name)
        try:
            if not trip.run_cases(cases):
                print(f"always refused: {command.name}")
        except AssertionError as error:
            log.failures.append(str(error))
        finally:
            trip.close()


def main(names: list[str]) -> int:
    """Check the commands `names`, or all. Print the failures, and return the exit status."""
    logging.getLogger("hashslot").addHandler(log := FailureLog())
    os.fsync = os.fdatasync = lambda descriptor: None
    failed = 0
    for command in list_write_commands():
        if not names or command.name in names:
            check_command(command, log)
        if log.failures:
            failed += 1
            print(f"{command.name}:", *log.failures[-2:], sep="\n", flush=True)
            log.failures.clear()
    print(f"{failed} of {COUNTS['commands']} commands failed in {COUNTS['cases']} cases")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main([name.lower() for name in sys.argv[1:]]))
