"""Run the scripts that drive the Node.js clients."""

import os
import subprocess

import pytest

from tests.support.patience import scale_timeout
from tests.support.tools import ROOT, require_tool

SCRIPTS_DIR = ROOT / "tests/system/clients/node"


def run_script(script: str, *arguments: str, client_flaw: str = "", tries: int = 1) -> list[str]:
    """Run a Node.js script and return the names of the checks that passed. Fail if it fails or hangs.

    `client_flaw` is the error text of a known client bug that also occurs on real servers. If the script fails with it,
    it is rerun, up to `tries` times in total.
    """
    program = require_tool("node", "nodejs")
    if not (SCRIPTS_DIR / "node_modules").is_dir():
        text = "npm packages are missing: (cd tests/system/clients/node && npm ci)"
        if os.environ.get("CI"):
            pytest.fail(text)
        pytest.skip(text)
    done = subprocess.run(
        [program, script, *arguments], cwd=SCRIPTS_DIR, capture_output=True, text=True, timeout=scale_timeout(90)
    )
    if done.returncode and tries > 1 and client_flaw and client_flaw in done.stderr:
        *before, run = arguments[:2]
        return run_script(script, *before, f"{run}-{tries}", *arguments[2:], client_flaw=client_flaw, tries=tries - 1)
    lines = done.stdout.splitlines()
    assert done.returncode == 0, f"{script} {arguments}\n{done.stdout}\n{done.stderr}"
    passed = [line.removeprefix("ok ") for line in lines if line.startswith("ok ")]
    assert lines[-1] == f"all {len(passed)} checks held"
    return passed
