"""Each start command in the README, the installation guide and the tutorials brings up six nodes from a fresh clone."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.manual import TUTORIALS, read_page, shell_blocks
from tests.support.tools import ROOT

pytestmark = pytest.mark.real

README = (ROOT / "README.md").read_text(encoding="utf-8")
COMMANDS = [
    *re.findall(r"<!-- command: start -->\n```sh\n(.*?)\n```", README),
    *(one.replace("URL", f"file://{ROOT}") for one in re.findall(r"`(uvx [^`]*)`", read_page("docs/install.md"))),
]
INSTALL_PAGES = ["docs/install.md", *TUTORIALS]
INSTALL, INSTALL_WITH_PYTEST = sorted(
    {block.text.strip() for page in INSTALL_PAGES for block in shell_blocks(page) if block.marker == "install"}, key=len
)


@pytest.fixture(scope="module")
def checkout(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("cloned") / "hashslot"
    subprocess.run(["git", "clone", "--quiet", str(ROOT), str(directory)], check=True)
    return directory


def test_all_three_start_commands_are_found() -> None:
    assert [one.split()[0] for one in COMMANDS] == ["python3.14", "uvx", "uvx"]


@pytest.mark.skipif(os.name != "posix", reason="is for a POSIX shell")
@pytest.mark.parametrize(
    "command",
    [*COMMANDS, f"{INSTALL} && hashslot up", f"{INSTALL_WITH_PYTEST} && .venv/bin/pytest --version && hashslot up"],
    ids=["pip", "uvx", "uvx-git", "tutorial", "tutorial-with-pytest"],
)
def test_readme_command_starts_a_cluster(command: str, checkout: Path) -> None:
    """Uses free ports, and the Python engine so that nothing is compiled."""
    # pip installs uvx next to the interpreter.
    path = os.pathsep.join([os.environ["PATH"], str(Path(sys.executable).parent)])
    if shutil.which(command.split()[0], path=path) is None:
        pytest.skip("uvx is missing: pip install uv")
    environment = {**os.environ, "HASHSLOT_NATIVE": "0", "PATH": path}
    with subprocess.Popen(
        f"{command} --port 0", shell=True, cwd=checkout, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        text=True, start_new_session=True,
    ) as shell:  # fmt: skip
        assert shell.stdout is not None
        said = []
        try:
            for line in shell.stdout:
                said.append(line)
                if "The cluster is ready" in line:
                    break
        finally:
            os.killpg(shell.pid, signal.SIGINT)
        assert len([line for line in said if "127.0.0.1:" in line]) >= 6, "".join(said)
        output = "".join(said) + shell.stdout.read()
        assert "All nodes have stopped." in output
