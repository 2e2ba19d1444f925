"""Build the package as pip does."""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.patience import scale_timeout


def hatchling(source: Path, target: str, directory: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Build `target` ("sdist" or "wheel") from the tree `source` into `directory`."""
    command = [sys.executable, "-m", "hatchling", "build", "-t", target, "-d", str(directory)]
    settings = {"HASHSLOT_NATIVE": "", **environment}
    return subprocess.run(
        command,
        cwd=source,
        env={**os.environ, **settings},
        capture_output=True,
        text=True,
        timeout=scale_timeout(500),
        check=False,
    )
