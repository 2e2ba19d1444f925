"""The example in docs/security.md produces the output shown there."""

import re
import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from hashslot.cli.main import main
from tests.support.processes.servers import start
from tests.support.tools import ROOT

pytestmark = pytest.mark.real


def test_documented_example_produces_the_documented_output(tmp_path: Path) -> None:
    example = re.findall(r"```sh\n(.*?)```", (ROOT / "docs" / "security.md").read_text(), re.DOTALL)[0]
    shown = re.findall(r"^hashslot cli (.*?)(?: +# (.*))?$", example, re.MULTILINE)
    assert len(shown) > 5
    with start("hashslot", tmp_path) as server:
        for words, expected in shown:
            result = CliRunner().invoke(main, ["cli", "--no-raw", server.address, *shlex.split(words)])
            output = result.stdout.strip()
            assert result.exit_code == 0, result.output
            assert output.removeprefix("(error) ") == expected or not expected, words
