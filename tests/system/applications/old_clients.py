"""Runs Python with hashslot and an old release of a client."""

import os
import subprocess
import sys

import pytest

from tests.support.processes.environments import ensure_python_environment, is_installed


def run_with_release(requirement: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run this interpreter with `arguments`, and with the package `requirement` ahead of the installed ones."""
    packages = (requirement,)
    if not (os.environ.get("CI") or os.environ.get("HASHSLOT_APPS") or is_installed("python", packages)):
        pytest.skip("its packages are not installed yet: HASHSLOT_APPS=all does that")
    libraries = next(ensure_python_environment(packages).parents[1].glob("lib/*/site-packages"))
    environment = os.environ | {"PYTHONPATH": str(libraries)}
    return subprocess.run([sys.executable, *arguments], env=environment, capture_output=True, text=True, timeout=120)
