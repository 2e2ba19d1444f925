"""An environment for each application, with its packages and nothing of ours: made when it is first needed, and kept.

They lie in `$HASHSLOT_APPS_CACHE`, else in `~/.cache/hashslot-apps`, in a folder named by what is installed in it: whoever
changes a requirement gets a new one.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import venv
from collections.abc import Callable, Sequence
from pathlib import Path

CACHE = Path(os.environ.get("HASHSLOT_APPS_CACHE") or Path.home() / ".cache" / "hashslot-apps")
INSTALL_TIMEOUT_S = 600


def _get_directory(kind: str, packages: Sequence[str]) -> Path:
    return CACHE / hashlib.sha256("\n".join([kind, sys.version, *packages]).encode()).hexdigest()[:16]


def is_installed(kind: str, packages: Sequence[str]) -> bool:
    """Whether this environment was made before. kind: "python" or "node"."""
    return (_get_directory(kind, packages) / "complete").exists()


def _ensure_environment(kind: str, packages: Sequence[str], make: Callable[[Path], None]) -> Path:
    """The folder with these packages. One that could not be completed is made anew."""
    folder = _get_directory(kind, packages)
    mark = folder / "complete"
    CACHE.mkdir(parents=True, exist_ok=True)
    with folder.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not mark.exists():
            shutil.rmtree(folder, ignore_errors=True)
            make(folder)
            mark.write_text("\n".join(packages))
    return folder


def _run(command: Sequence[str | Path], folder: Path) -> None:
    # The versions that our own tests are tied to are not those that users of an application have.
    environment = {name: value for name, value in os.environ.items() if name != "PIP_CONSTRAINT"}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=INSTALL_TIMEOUT_S)
    assert done.returncode == 0, f"{' '.join(map(str, command))}\n{done.stdout[-2000:]}\n{done.stderr[-3000:]}"


def ensure_python_environment(packages: Sequence[str]) -> Path:
    """A Python interpreter that has these packages."""

    def make(folder: Path) -> None:
        venv.create(folder, with_pip=True)
        _run([folder / "bin" / "python", "-m", "pip", "install", "-q", "--disable-pip-version-check", *packages], folder)

    return _ensure_environment("python", packages, make) / "bin" / "python"


def ensure_sources(package: str, packages: Sequence[str]) -> tuple[Path, Path]:
    """A Python interpreter that has these packages, and the folder with the source distribution of one of them, which may
    hold its tests. package: as `name==version`."""

    def make(folder: Path) -> None:
        folder.mkdir()
        pip = [ensure_python_environment(packages), "-m", "pip", "download", "-q", "--disable-pip-version-check"]
        _run([*pip, "--no-deps", "--no-binary", ":all:", "--no-build-isolation", package], folder)
        shutil.unpack_archive(next(folder.glob("*.tar.gz")), folder)

    found = _ensure_environment("sources", [package, *packages], make)
    return ensure_python_environment(packages), next(one for one in found.iterdir() if one.is_dir())


def ensure_node_modules(packages: Sequence[str]) -> Path:
    """A folder in whose `node_modules` these packages are."""

    def make(folder: Path) -> None:
        folder.mkdir()
        (folder / "package.json").write_text('{"private": true, "type": "module"}')
        _run(["npm", "install", "--silent", "--no-fund", "--no-audit", "--ignore-scripts", *packages], folder)

    return _ensure_environment("node", packages, make)
