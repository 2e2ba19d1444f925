"""Runs the commands and examples of docs/testing.md unchanged."""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs" / "testing.md").read_text(encoding="utf-8")
EXAMPLES = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
TESTS = [one for one in EXAMPLES if "\ndef test_" in "\n" + one]
PROGRAMS = [one for one in EXAMPLES if one not in TESTS]


def command(mark: str) -> list[str]:
    """Return the arguments of the command under the marker `mark`."""
    found = re.search(rf"<!-- command: {mark} -->\n```sh\n(.*?)\n```", PAGE)
    assert found is not None
    return shlex.split(found[1])


def test_example_tests_pass(pytester: pytest.Pytester) -> None:
    assert len(TESTS) == 6
    pytester.makepyfile(**{f"test_{number}": text for number, text in enumerate(TESTS)})
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function")
    words = command("options")
    assert words[0] == "pytest"
    done = pytester.runpytest_inprocess("-p", "no:cacheprovider", *words[1:])
    done.assert_outcomes(passed=sum(one.count("def test_") for one in TESTS))


def test_readme_failover_example_passes(pytester):
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (example,) = re.findall(r"<!-- example: failover -->\n```python\n(.*?)```", readme, re.DOTALL)
    pytester.makepyfile(test_readme=example)
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function")
    pytester.runpytest_inprocess("-p", "no:cacheprovider").assert_outcomes(passed=1)


@pytest.mark.parametrize("program", PROGRAMS, ids=["sync", "asyncio"])
def test_example_programs_run(program: str) -> None:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=100, check=False)
    assert (done.stdout.strip(), done.stderr) in (("1", ""), ("b'1'", ""))


def test_install_command_provides_the_fixtures(tmp_path: Path) -> None:
    """Reuses this environment's dependencies, and uses the Python engine so that nothing is compiled."""
    venv.create(tmp_path / "venv", with_pip=False)
    python = tmp_path / "venv" / "bin" / "python"
    packages = sysconfig.get_path("purelib")
    environment = {**os.environ, "HASHSLOT_NATIVE": "0", "PYTHONPATH": packages, "PIP_NO_BUILD_ISOLATION": "0"}
    words = command("install")
    assert words[:2] == ["pip", "install"]
    installed = subprocess.run(
        [python, "-m", *words, "--force-reinstall", "--no-deps"], cwd=ROOT, env=environment, capture_output=True, text=True,
        timeout=100, check=False,
    )  # fmt: skip
    assert installed.returncode == 0, installed.stderr
    (tmp_path / "test_it.py").write_text(TESTS[0])
    ran = subprocess.run(
        [python, "-m", "pytest", "--redis-cluster-nodes", "1"], cwd=tmp_path, env=environment, capture_output=True,
        text=True, timeout=100, check=False,
    )  # fmt: skip
    assert "2 passed" in ran.stdout, ran.stdout + ran.stderr
