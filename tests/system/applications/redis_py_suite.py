"""Download and run parts of redis-py's own test suite."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from tests.support.processes.environments import is_installed

VERSION = "redis==8.2.1"
PACKAGES = (VERSION, "hatchling", "packaging", "PyJWT", "pytest", "pytest-asyncio", "pytest-timeout", "cryptography")


def run_suite(python: Path, sources: Path, selection: str, *options: str) -> dict[str, str]:
    """Run the selected tests in `sources` with the pytest `options`, and return each test's outcome."""
    files, _, names = selection.partition(" -k ")
    command = [str(python), "-m", "pytest", "-p", "no:cacheprovider", "-rA", "-q", "--timeout", "60", *options]
    command += [*(f"tests/{file}" for file in files.split()), "-k", names.replace("|", " or ")]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST", "PYTHON"))}
    done = subprocess.run(command, cwd=sources, env=environment, capture_output=True, text=True, timeout=400)
    found = re.findall(r"^(PASSED|FAILED|ERROR) (\S+)", done.stdout, re.MULTILINE)
    assert found, done.stdout[-3000:] + done.stderr[-3000:]
    return {name: result for result, name in found}


def require_redis_py_tests() -> None:
    """Skip the test outside CI unless redis-py's tests are cached or HASHSLOT_APPS is set."""
    if not (os.environ.get("CI") or os.environ.get("HASHSLOT_APPS") or is_installed("sources", [VERSION, *PACKAGES])):
        pytest.skip("redis-py's tests are not there yet: HASHSLOT_APPS=redis-py fetches them")
