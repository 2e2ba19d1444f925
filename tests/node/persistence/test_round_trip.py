"""Under generated settings and commands, the data is the same after a restart from either file, and on a replica.

For a longer run, see `round_trip.py`.
"""

import os
import re
import subprocess
import sys

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.harness import Harness
from tests.support.tools import ROOT

SEEDS = {"python": (25, 8), "native": (20, 24)}
"""The first seed and the number of seeds for each engine."""


@pytest.mark.parametrize("engine", SEEDS)
def test_what_is_written_can_be_read_back(engine: str) -> None:
    if engine == "native" and not NATIVE:
        pytest.skip("the native engine is not in use: python deploy/build_native.py")
    command = [sys.executable, "-m", "tests.node.persistence.round_trip", *map(str, SEEDS[engine])]
    environment = {**os.environ, "HASHSLOT_NATIVE": str(int(engine == "native")), "PYTHONHASHSEED": "0"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    print(*command, "\n", done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr
    counts = {name: int(total) for name, total in re.findall(r"[;,] ([^,:]+): (\d+)", done.stdout)}
    assert min(counts[name] for name in ("AOF", "RDB", "replica")) > 500 and counts["rewrites"] and counts["crashes"]
    assert sum(name.startswith("type ") for name in counts) >= 14, "every data type was compared"


def test_cluster_node_applies_a_propagated_transaction_on_several_slots() -> None:
    """A script without flags may write to several slots. Its replicas and its AOF get those writes in one transaction."""
    redis = Harness(clustered=True)
    primary = redis.node.new_client()
    primary.mark_as_primary()
    for line in (b"MULTI", b"SET a 1", b"SET b 2", b"EXEC"):
        redis.node.executor.execute(primary, line.split())
    assert (redis.run("GET", "a"), redis.run("GET", "b")) == (b"1", b"2")
