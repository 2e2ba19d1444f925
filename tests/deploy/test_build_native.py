"""Build results: a compiled native engine, or a pure-Python wheel that records why there is none.

Runs the build hook as pip does, but in the tests' environment, restricted to imitate a machine without git, Cython or a
compiler.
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
from tests.support.builds import hatchling
from tests.support.tools import ROOT

pytest.importorskip("hatchling", reason="pip install hatchling")

pytestmark = pytest.mark.timeout(600)  # One test compiles the whole engine.
NATIVE = "hashslot/node/engine/native/"


def version_of(wheel: Path, directory: Path) -> str:
    """Unpack `wheel` into `directory` and return the output of its `hashslot --version`."""
    zipfile.ZipFile(wheel).extractall(directory)
    environment = {**os.environ, "PYTHONPATH": str(directory), "HASHSLOT_NATIVE": ""}
    command = [sys.executable, "-m", "hashslot", "--version"]
    ran = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


def without_tools(directory: Path) -> dict[str, str]:
    """Return environment variables with an empty PATH, so that there is no compiler, and with Cython not importable."""
    directory.mkdir()
    for name in ("cython.py", "Cython.py"):
        (directory / name).write_text("raise ImportError('there is no Cython here')\n")
    return {"PATH": str(directory), "CC": "", "PYTHONPATH": str(directory)}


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
    ran = hatchling(source, "wheel", tmp_path, **environment, HASHSLOT_NATIVE="1", CFLAGS="-O0")
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert f"cp3{sys.version_info.minor}-linux" in wheel.name or sys.platform != "linux"
    names = {name for name in zipfile.ZipFile(wheel).namelist() if name.startswith(NATIVE)}
    assert names == {NATIVE + name for name in ("__init__.py", "boundary.py", "core.pyi", build_native.MODULE)}
    assert version_of(wheel, tmp_path / "installed").endswith("engine=native")


@pytest.mark.parametrize(
    ("asked", "reason"),
    [("", "no C compiler was found when it was installed"), ("0", "HASHSLOT_NATIVE=0 was set when it was installed")],
)
def test_pure_python_wheel_reports_why_it_has_no_native_engine(asked: str, reason: str, tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE=asked)
    assert ran.returncode == 0, ran.stderr
    (wheel,) = tmp_path.glob("*.whl")
    assert wheel.name.endswith("-py3-none-any.whl")
    assert version_of(wheel, tmp_path / "installed").endswith(f"engine=python ({reason})")


def test_build_fails_if_the_native_engine_is_required_but_cannot_be_built(tmp_path: Path) -> None:
    ran = hatchling(ROOT, "wheel", tmp_path, **without_tools(tmp_path / "bin"), HASHSLOT_NATIVE="1")
    assert ran.returncode != 0
    assert "no C compiler was found" in ran.stderr
    assert not list(tmp_path.glob("*.whl"))


def test_build_hook_and_node_agree_on_the_reason_file_name() -> None:
    assert build_native.NOT_BUILT == choice.NOT_BUILT
