"""Plays generated backups and restores until the time is up, and reports those that fail."""

import argparse
import itertools
import secrets
import sys
import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path

from tests.system.restores.model import Finding
from tests.system.restores.runs import play

parser = argparse.ArgumentParser(prog="python -m tests.system.restores", description=__doc__)
parser.add_argument("--first", type=int, default=secrets.randbelow(10**9), help="the first seed; by default a new one")
parser.add_argument("--seeds", type=int, help="how many seeds to play")
parser.add_argument("--minutes", type=float, default=5, help="how long to go on without --seeds")
options = parser.parse_args()
deadline_s, events, played, failed = time.monotonic() + options.minutes * 60, Counter(), 0, []
for seed in itertools.islice(itertools.count(options.first), options.seeds):
    if options.seeds is None and time.monotonic() > deadline_s:
        break
    played += 1
    with tempfile.TemporaryDirectory(prefix="hashslot-restores-") as directory:
        try:
            events.update(play(seed, Path(directory)).events)
        except Exception as error:
            failed.append(seed)
            lines = (
                traceback.format_exception_only(error)
                if isinstance(error, Finding)
                else traceback.format_exception(error, limit=-3)
            )
            print("".join(lines), flush=True)
print(f"{played} seeds from {options.first}, of which {len(failed)} have failed: {failed}\n{dict(events.most_common())}")
sys.exit(bool(failed))
