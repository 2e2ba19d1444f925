"""One isolated environment per application, with its packages and none of ours. Created on first use and cached.

Environments are stored in `$HASHSLOT_APPS_CACHE` (default `~/.cache/hashslot-apps`), in a directory named after a hash
of their packages, so changing a requirement creates a new one.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import venv
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.support.patience import scale_timeout

CACHE = Path(os.environ.get("HASHSLOT_APPS_CACHE") or Path.home() / ".cache" / "hashslot-apps")
INSTALL_TIMEOUT_S = 600


def _get_directory(kind: str, packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256("\n".join([kind, sys.version, *packages]).encode()).hexdigest()[:16]


def is_installed(kind: str, packages: Sequence[str]) -> bool:
    """Return whether this environment is already cached. `kind` is "python", "node" or "sources"."""
    return (_get_directory(kind, packages) / "complete").exists()


def _ensure_environment(kind: str, packages: Sequence[str], make: Callable[[Path], None]) -> Path:
    """Return the environment's directory, calling `make` to build it if it is missing or incomplete."""
    directory = _get_directory(kind, packages)
    mark = directory / "complete"
    CACHE.mkdir(parents=True, exist_ok=True)
    with directory.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not mark.exists():
            shutil.rmtree(directory, ignore_errors=True)
            make(directory)
            mark.write_text("\n".join(packages))
    return directory


def _run(command: Sequence[str | Path], directory: Path) -> None:
    # Applications must resolve their own versions, not the ones that our tests are pinned to.
    environment = {name: value for name, value in os.environ.items() if name != "PIP_CONSTRAINT"}
    result = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, timeout=scale_timeout(INSTALL_TIMEOUT_S)
    )
    assert result.returncode == 0, f"{' '.join(map(str, command))}\n{result.stdout[-2000:]}\n{result.stderr[-3000:]}"


def ensure_python_environment(packages: Sequence[str]) -> Path:
    """Return the interpreter of a virtual environment with `packages` installed."""

    def make(directory: Path) -> None:
        venv.create(directory, symlinks=True)
        _run(
            [sys.executable, "-m", "uv", "pip", "install", "-q", "--python", directory / "bin" / "python", *packages],
            directory,
        )

    return _ensure_environment("python", packages, make) / "bin" / "python"


def ensure_sources(package: str, packages: Sequence[str]) -> tuple[Path, Path]:
    """Return an interpreter with `packages` installed, and the unpacked sdist of `package`
    (`name==version`) for its tests.
    """

    def make(directory: Path) -> None:
        directory.mkdir()
        pip = [sys.executable, "-m", "pip", "download", "-q", "--disable-pip-version-check"]
        _run([*pip, "--no-deps", "--no-binary", ":all:", "--no-build-isolation", package], directory)
        shutil.unpack_archive(next(directory.glob("*.tar.gz")), directory)

    found = _ensure_environment("sources", [package, *packages], make)
    return ensure_python_environment(packages), next(one for one in found.iterdir() if one.is_dir())


def ensure_node_modules(packages: Sequence[str]) -> Path:
    """Return a directory whose `node_modules` contains `packages`."""

    def make(directory: Path) -> None:
        directory.mkdir()
        (directory / "package.json").write_text('{"private": true, "type": "module"}')
        _run(["npm", "install", "--silent", "--no-fund", "--no-audit", "--ignore-scripts", *packages], directory)

    return _ensure_environment("node", packages, make)
