"""No boundary value causes an internal error, or a difference between a primary, its replica and its files."""

import os
import re
import subprocess
import sys

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.tools import ROOT

ALWAYS_REFUSED = {"bf.loadchunk", "cf.loadchunk", "restore-chunk", "ft._setcatalog", "trimslots"}
"""These need data, a client or a slot that the generator does not provide, so only their refusals are checked."""


@pytest.mark.parametrize("engine", ["python", "native"])
def test_all_copies_are_equal_after_boundary_values(engine: str) -> None:
    if engine == "native" and not NATIVE:
        pytest.skip("the native engine is not in use: python deploy/build_native.py")
    command = [sys.executable, "-m", "tests.node.persistence.boundary_values"]
    environment = {**os.environ, "HASHSLOT_NATIVE": str(int(engine == "native")), "PYTHONHASHSEED": "0"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert set(re.findall(r"always refused: (\S+)", done.stdout)) == ALWAYS_REFUSED
