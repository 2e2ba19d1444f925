"""Memory does not grow while a node repeats a cycle of requests that leaves its data as it was (`leak_cycles.py`)."""

import json
import os
import platform
import subprocess
import sys
from functools import cache
from tempfile import TemporaryDirectory

import pytest

from hashslot.node.assembly.node import COMMANDS
from tests.support.generators.keyless_requests import ONLY_REFUSED
from tests.support.tools import ROOT

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="memory is measured with glibc's mallinfo2"),
]

KINDS = ("standalone", "replica", "cluster")
_ENVIRONMENT = {"PYTHONHASHSEED": "0", "PYTHONMALLOC": "malloc", "GLIBC_TUNABLES": "glibc.malloc.tcache_count=0"}
"""Python allocates from the C library, which counts a block as free as soon as it is."""


@cache
def run_cycles(kind):
    with TemporaryDirectory() as directory:
        command = [sys.executable, "-m", "tests.system.resources.leak_run", kind]
        environment = {**os.environ, **_ENVIRONMENT, "PYTHONPATH": str(ROOT)}
        return json.loads(subprocess.check_output(command, cwd=directory, env=environment))


@pytest.mark.parametrize("kind", KINDS)
def test_no_cycle_leaks_memory(kind):
    result = run_cycles(kind)
    print(*result["leaks"], *result["errors"], sep="\n")
    assert (len(result["leaks"]), len(result["errors"])) == (0, 0)


def test_every_command_has_a_cycle():
    """A command with keys gets its cycles from `syntax_requests.py`. Any other needs a line in `keyless_requests.py`."""
    called, succeeded = ({name for kind in KINDS for name in run_cycles(kind)[part]} for part in ("called", "succeeded"))
    names = {command.name for command in COMMANDS.iter_with_subcommands() if not command.subcommands}
    assert names - called == set()
    assert names - succeeded == set(" ".join(ONLY_REFUSED.values()).split())
