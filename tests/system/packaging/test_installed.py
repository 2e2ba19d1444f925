"""hashslot works when installed outside the checkout, from a wheel, an sdist or a git URL."""

import os
import re
import subprocess
import sys
import sysconfig
import venv
import zipfile
from pathlib import Path

import pytest

from tests.support.processes.builds import hatchling
from tests.support.tools import ROOT

pytestmark = pytest.mark.real

USED = """
def test_it(redis_cluster):
    redis_cluster.set("a", 1)
    assert redis_cluster.get("a") == b"1"
"""


def package(kind: str, directory: Path) -> str:
    """Return the pip requirement for the package `kind`, building it into `directory` if necessary."""
    if kind == "git":
        return f"git+file://{ROOT}"
    built = hatchling(ROOT, kind, directory, HASHSLOT_NATIVE="0")
    assert built.returncode == 0, built.stderr
    (made,) = directory.glob("hashslot-*")
    return str(made)


@pytest.mark.parametrize("kind", ["wheel", "sdist", "git"])
def test_installed_package_runs(kind: str, tmp_path: Path) -> None:
    """Reuses this environment's dependencies, and uses the Python engine so that nothing is compiled."""
    venv.create(tmp_path / "venv", with_pip=False)
    programs = tmp_path / "venv" / "bin"
    packages = sysconfig.get_path("purelib")
    environment = {**os.environ, "HASHSLOT_NATIVE": "0", "PYTHONPATH": packages, "PIP_NO_BUILD_ISOLATION": "0"}

    def run(*command: object) -> str:
        done = subprocess.run(
            list(map(str, command)), cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=200, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    options = ["--quiet", "--force-reinstall", "--no-deps"]
    run(programs / "python", "-m", "pip", "install", *options, package(kind, tmp_path))
    assert "engine=python" in run(programs / "hashslot", "--version")

    command = [programs / "hashslot", "up", "--port", "0", "--nodes", "3"]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as up:
        assert up.stdout is not None
        line = next(line for line in up.stdout if "The cluster is ready" in line)
        client = line.partition("redis-py:")[2].strip()
        used = f"from redis import RedisCluster; client = {client}; client.set('a', 1); print(client.get('a'))"
        assert run(sys.executable, "-c", used) == "b'1'\n"
        up.terminate()
        assert "All nodes have stopped." in up.stdout.read()

    (tmp_path / "test_it.py").write_text(USED)
    assert "1 passed" in run(programs / "python", "-m", "pytest", "-p", "no:cacheprovider", "test_it.py")


TYPED_PROGRAM = """
from hashslot import Cluster, simulate
from hashslot import Clustre

reveal_type(Cluster().nodes)
reveal_type(Cluster().ports)
reveal_type(simulate.run("failover"))
"""


def test_wheel_adds_one_ordinary_typed_package(tmp_path):
    venv.create(tmp_path / "venv", with_pip=False)
    python = tmp_path / "venv" / "bin" / "python"
    (site_packages,) = (tmp_path / "venv").glob("lib/python*/site-packages")
    with zipfile.ZipFile(package("wheel", tmp_path)) as wheel:
        assert {name.partition("/")[0].partition("-")[0] for name in wheel.namelist()} == {"hashslot"}
        wheel.extractall(site_packages)

    (tmp_path / "program.py").write_text(TYPED_PROGRAM)
    command = [sys.executable, "-m", "mypy", "--python-executable", str(python), "program.py"]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=200, check=False).stdout
    assert 'Module "hashslot" has no attribute "Clustre"' in output and "Found 1 error" in output, output
    revealed = re.findall(r'Revealed type is "(.*)"', output.replace("builtins.", ""))
    assert revealed == [
        "list[hashslot.local.remote_control.messages.NodeHandle]",
        "list[int]",
        "hashslot.sweeps.report.Report",
    ]

    program = "import inspect; from hashslot import simulate; print(inspect.getsource(simulate.Cluster))"
    environment = {**os.environ, "HASHSLOT_NATIVE": "0", "PYTHONPATH": sysconfig.get_path("purelib")}
    source = subprocess.check_output([python, "-c", program], cwd=tmp_path, env=environment, text=True, timeout=60)
    assert "class SimulatedCluster:" in source
