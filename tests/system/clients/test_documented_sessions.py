"""Replays terminal sessions exactly as the documentation shows them."""

import itertools
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.manual import shell_blocks, shell_lines
from tests.support.processes.servers import start
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT, require_tool

pytestmark = pytest.mark.real

_COLOURS = re.compile(r"\x1b\[[\d;]*m")


def test_script_debugging_session_matches_the_docs(tmp_path: Path) -> None:
    """docs/scripts.md shows only two of the script's lines. The test adds the last one, which decrements the stock."""
    (session,) = (block.text for block in shell_blocks("docs/scripts.md") if block.marker == "debugger")
    script = [*re.findall(r"^-> \d+ +(.*)$", session, re.M), "return redis.call('decrby', KEYS[1], ARGV[1])"]
    (tmp_path / "stock.lua").write_text("\n".join(script))
    command = next(line for line in session.splitlines() if line.startswith("$ redis-cli"))
    typed = re.findall(r"^lua debugger> (.*\n)", session, re.M)
    with start("hashslot", tmp_path) as server:
        server.client.set("stock:tea", 5)
        words = [require_tool("redis-cli", "redis-tools"), *shlex.split(command.replace("7000", str(server.port)))[2:]]
        done = subprocess.run(
            words, cwd=tmp_path, input="".join(typed), capture_output=True, text=True, timeout=60, check=False
        )
        assert server.client.get("stock:tea") == b"5", "it ran in a copy"
    output_lines = [line for line in _COLOURS.sub("", done.stdout).splitlines() if line]
    shown = [line for line in session.splitlines() if line and not line.startswith(("$ ", "lua debugger>"))]
    assert output_lines[-len(shown) :] == shown


def test_documented_cluster_with_the_default_user_disabled_works() -> None:
    """Runs the commands of "Authentication in a cluster" in docs/security.md, on free ports and in the foreground."""
    commands = [shlex.split(line.replace(" --detach", "")) for line in shell_lines("docs/security.md")]
    up, check = next(pair for pair in itertools.pairwise(commands) if "--masteruser" in pair[0])
    assert (up[:2], check[:3]) == (["hashslot", "up"], ["hashslot", "cluster", "check"])
    with UpProcess(*up[2:]) as cluster:
        words = [word.replace("7000", str(cluster.port)) for word in check[1:]]
        command = [sys.executable, "-m", "hashslot", *words]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0 and "No problem found." in done.stdout, done.stdout + done.stderr
