"""Fault exploration finds what a retry breaks in released libraries. Outside CI, HASHSLOT_APPS=all installs them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes.environments import ensure_python_environment, is_installed

pytestmark = pytest.mark.real

PACKAGES = ("redis==8.2.1", "rq==3.1.0", "huey==3.6.3", "limits==5.8.0")
FINDINGS = (
    ("RQ has 2 jobs", "RPUSH rq:queue:default"),
    ("Huey has lost the job", ", through huey/storage.py:"),
    ("limits has counted 2 hits", ", through limits/storage/redis.py:"),
    ("The lock has no holder", "NX -> (nil)"),
    ("The counter has no TTL", "INCRBY visits 1 -> 2"),
)


def test_unsafe_retries_of_libraries_are_found() -> None:
    if not (os.environ.get("CI") or os.environ.get("HASHSLOT_APPS") or is_installed("python", PACKAGES)):
        pytest.skip("its packages are not installed yet: HASHSLOT_APPS=all does that")
    libraries = next(ensure_python_environment(PACKAGES).parents[1].glob("lib/*/site-packages"))
    script = Path(__file__).parent / "python" / "retried_requests.py"
    output = subprocess.check_output([sys.executable, script], env=os.environ | {"PYTHONPATH": str(libraries)}, text=True)
    for report, (error, cause) in zip(output.split("Fault: ")[1:], FINDINGS, strict=True):
        assert error in report and cause in report and "lost-reply/" in report
