"""The example in docs/security.md produces the output shown there."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.processes.servers import start
from tests.support.tools import ROOT


def test_documented_example_produces_the_documented_output(tmp_path: Path) -> None:
    if shutil.which("redis-cli") is None:
        pytest.skip("redis-cli is missing: apt-get install redis-tools")
    example = re.findall(r"```sh\n(.*?)```", (ROOT / "docs" / "security.md").read_text(), re.DOTALL)[0]
    shown = re.findall(r"^redis-cli (.*?)(?: +# (.*))?$", example, re.MULTILINE)
    assert len(shown) > 5
    with start("hashslot", tmp_path) as server:
        for words, expected in shown:
            command = f"redis-cli --no-auth-warning --no-raw -p {server.port} {words}"
            output = subprocess.run(command, shell=True, capture_output=True, text=True, check=True).stdout.strip()
            assert output.removeprefix("(error) ") == expected or not expected, words
