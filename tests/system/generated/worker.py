"""A process that plays each plan from its standard input in a fork, and prints the result.

A fork starts with the same state every time, so that a plan on simulated time replays exactly.
"""

import faulthandler
import gc
import os
import sys
import tempfile
from pathlib import Path

import msgspec

from tests.support.certificates import CertificateSet
from tests.system.generated.plan import Plan, Result
from tests.system.generated.run import play

_TIMEOUT_S = 600


def main(certificates_directory: str) -> None:
    gc.freeze()
    gc.set_threshold(50_000, 20, 20)
    for line in sys.stdin:
        plan = msgspec.json.decode(line, type=Plan)
        with tempfile.TemporaryDirectory(prefix="hashslot-generated-") as directory:
            if not (child := os.fork()):
                faulthandler.enable()
                faulthandler.dump_traceback_later(_TIMEOUT_S, exit=True)
                result = play(plan, Path(directory), CertificateSet(Path(certificates_directory)))
                print(msgspec.json.encode(result).decode(), file=sys.__stdout__, flush=True)
                os._exit(0)
            if status := os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]):
                crash = Result("crash", f"The run crashed or hung, with exit status {status}.", {}, 0, [])
                print(msgspec.json.encode(crash).decode(), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
