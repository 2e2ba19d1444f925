"""What an installation carries: a compiled engine from an sdist, or plain Python that says why.

Runs the build hook as pip does, in the environment of the tests instead of one made for it. The environment is cut down to
what a machine without git, Cython or a compiler has.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest

from deploy import build_native
from hashslot.node.engine import choice

pytest.importorskip("hatchling", reason="pip install hatchling")

pytestmark = pytest.mark.timeout(600)  # One of them compiles the whole engine.
ROOT = Path(__file__).parents[2]
NATIVE = "hashslot/node/engine/native/"


def hatchling(source: Path, target: str, folder: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Build `target` ("sdist", "wheel") of the tree `source` into `folder`."""
    command = [sys.executable, "-m", "hatchling", "build", "-t", target, "-d", str(folder)]
    settings = {"HASHSLOT_NATIVE": "", **environment}
    return subprocess.run(
        command, cwd=source, env={**os.environ, **settings}, capture_output=True, text=True, timeout=500, check=False
    )


def version_of(wheel: Path, folder: Path) -> str:
    """What `hashslot --version` of the unpacked wheel says."""
    zipfile.ZipFile(wheel).extractall(folder)
    environment = {**os.environ, "PYTHONPATH": str(folder), "HASHSLOT_NATIVE": ""}
    command = [sys.executable, "-m", "hashslot", "--version"]
    ran = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


def without_tools(folder: Path) -> dict[str, str]:
    """An environment whose PATH has no program, and so no compiler, and where Cython can not be imported."""
    folder.mkdir()
    for name in ("cython.py", "Cython.py"):
        (folder / name).write_text("raise ImportError('there is no Cython here')\n")
    return {"PATH": str(folder), "CC": "", "PYTHONPATH": str(folder)}


@pytest.mark.skipif(shutil.which("cc") is None, reason="apt-get install gcc libc6-dev")
def test_an_sdist_becomes_a_native_wheel_without_git_and_cython(tmp_path: Path) -> None:
    ran = hatchling(ROOT, "sdist", tmp_path)
    assert ran.returncode == 0, ran.stderr
    (archive,) = tmp_path.glob("*.tar.gz")
    with tarfile.open(archive) as packed:
        packed.extractall(tmp_path, **({"filter": "data"} if hasattr(tarfile, "data_filter") else {}))
    source = tmp_path / archive.name.removesuffix(".tar.gz")
    assert (source / "node/engine/native/core.c").exists()

    environment = without_tools(tmp_path / "bin")
    for tool in ("cc", "as", "ld"):
        (tmp_path / "bin" / tool).symlink_to(str(shutil.which(tool)))
    ran = hatchling(source, "wheel", tmp_path, **environment, HASHSLOT_NATIVE="1")
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert f"cp3{sys.version_info.minor}-linux" in wheel.name or sys.platform != "linux"
    names = {name for name in zipfile.ZipFile(wheel).namelist() if name.startswith(NATIVE)}
    assert names == {f"{NATIVE}__init__.py", f"{NATIVE}core.pyi", f"{NATIVE}{build_native.MODULE}"}
    assert version_of(wheel, tmp_path / "installed").endswith("engine=native")


@pytest.mark.parametrize(
    ("asked", "reason"),
    [("", "no C compiler was found when it was installed"), ("0", "HASHSLOT_NATIVE=0 was set when it was installed")],
)
def test_a_plain_wheel_says_why(asked: str, reason: str, tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE=asked)
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert wheel.name.endswith("-py3-none-any.whl")
    assert version_of(wheel, tmp_path / "installed").endswith(f"engine=python ({reason})")


def test_an_engine_that_was_asked_for_and_can_not_be_built_is_an_error(tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE="1")
    assert ran.returncode != 0
    assert "no C compiler was found" in ran.stderr
    assert not list(tmp_path.glob("*.whl"))


def test_the_reason_is_where_the_node_looks_for_it() -> None:
    assert build_native.NOT_BUILT == choice.NOT_BUILT
