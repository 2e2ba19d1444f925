"""Runs the commands and examples of the pages on testing unchanged."""

import json
import os
import re
import shlex
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from tests.support.manual import blocks, shell_blocks, shell_lines
from tests.support.processes.nodejs import SCRIPTS_DIR
from tests.support.processes.ports import is_listening
from tests.support.processes.up import COMMAND
from tests.support.tools import ROOT, require_library, require_tool

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

PAGE = "\n".join(
    path.read_text(encoding="utf-8") for path in (ROOT / "docs/testing.md", *sorted(ROOT.glob("docs/test-*.md")))
)
SUITE_PAGE = "docs/existing-suite.md"
EXAMPLES = re.findall(r"^```python\n(.*?)^```$", PAGE, re.DOTALL | re.MULTILINE)
TESTS = [one for one in EXAMPLES if "\ndef test_" in "\n" + one]
PROGRAMS = [one for one in EXAMPLES if one not in TESTS]


def command(page: str, mark: str) -> list[str]:
    """Return the arguments of the command under the marker `mark` in `page`."""
    (text,) = (block.text for block in shell_blocks(page) if block.marker == mark)
    return shlex.split(text)


def test_example_tests_pass(pytester: pytest.Pytester) -> None:
    assert len(TESTS) == 15
    require_library("freezegun", "freezegun")
    pytester.makepyfile(**{f"test_{number}": text for number, text in enumerate(TESTS)})
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function")
    words = command("docs/testing.md", "options")
    assert words[0] == "pytest"
    done = pytester.runpytest_inprocess("-p", "no:cacheprovider", *words[1:])
    done.assert_outcomes(passed=sum(one.count("def test_") + one.count("range(2)") for one in TESTS))


def test_example_programs_run() -> None:
    unittest_run, asyncio_run = (
        subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=100, check=False)
        for program in PROGRAMS
    )
    assert unittest_run.returncode == 0 and "Ran 1 test" in unittest_run.stderr, unittest_run.stderr
    assert (asyncio_run.stdout.strip(), asyncio_run.stderr) == ("b'1'", "")


def test_nodejs_example_passes_between_up_and_down(tmp_path: Path) -> None:
    require_tool("node", "nodejs")
    script = next(blocks("docs/test-other-languages.md", "js"))  # exploration/test_manual.py runs the others.
    (lines,) = re.findall(r"<!-- command: detach -->\n```sh\n(.*?)\n```", PAGE, re.DOTALL)
    (tmp_path / "cluster.test.mjs").write_text(script)
    (tmp_path / "node_modules").symlink_to(SCRIPTS_DIR / "node_modules")
    shell = f'hashslot() {{ {shlex.join(COMMAND)} "$@"; }}\ntrap "hashslot down --all" EXIT\n{lines}'
    environment = {**os.environ, "HASHSLOT_RUN_DIR": str(tmp_path / "run"), "PYTHONPATH": str(ROOT)}
    done = subprocess.run(
        ["sh", "-ec", shell], cwd=tmp_path, env=environment, capture_output=True, text=True, timeout=100, check=False
    )
    assert done.returncode == 0 and "pass 2" in done.stdout, done.stdout + done.stderr
    assert not is_listening(json.loads((tmp_path / "cluster.json").read_text())["port"])


def test_install_command_provides_the_fixtures(tmp_path: Path) -> None:
    """Reuses this environment's dependencies, and uses the Python engine so that nothing is compiled."""
    (requirement,) = blocks(SUITE_PAGE, "text")
    (tmp_path / "requirements-dev.txt").write_text(requirement.replace("git+URL", ROOT.as_uri()))
    venv.create(tmp_path / "venv", with_pip=False)
    python = tmp_path / "venv" / "bin" / "python"
    packages = sysconfig.get_path("purelib")
    environment = {**os.environ, "HASHSLOT_NATIVE": "0", "PYTHONPATH": packages, "PIP_NO_BUILD_ISOLATION": "0"}
    words = command(SUITE_PAGE, "install")
    assert words[:2] == ["pip", "install"]
    installed = subprocess.run(
        [python, "-m", *words, "--force-reinstall", "--no-deps"], cwd=tmp_path, env=environment, capture_output=True,
        text=True, timeout=100, check=False,
    )  # fmt: skip
    assert installed.returncode == 0, installed.stderr
    (tmp_path / "test_it.py").write_text(TESTS[0])
    ran = subprocess.run(
        [python, "-m", "pytest", "--hashslot-cluster-nodes", "1"], cwd=tmp_path, env=environment, capture_output=True,
        text=True, timeout=100, check=False,
    )  # fmt: skip
    assert "2 passed" in ran.stdout, ran.stdout + ran.stderr


def test_ci_example_has_only_the_tested_commands() -> None:
    (steps,) = blocks(SUITE_PAGE, "yaml")
    install, *_, gate = shell_lines(SUITE_PAGE)
    assert re.findall(r"^- run: (.*)", steps, re.M) == [install, gate]
