"""Runs the redis-py examples from the documentation, unchanged except for the port, against six nodes."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from tests.support.processes.six_nodes import SixNodes
from tests.support.tools import ROOT


@pytest.mark.real
@pytest.mark.parametrize(
    ("page", "name", "printed"),
    [
        ("README.md", "redis-py", "Ada {'visits': '2', 'city': 'London'} ok\n"),
        ("docs/caching.md", "caching", "4\n"),
    ],
)
def test_example(six_nodes: SixNodes, page: str, name: str, printed: str) -> None:
    found = re.search(rf"<!-- example: {name} -->\n```python\n(.*?)```", (ROOT / page).read_text(), re.DOTALL)
    assert found is not None, f"{page} has no such example"
    example = found[1].replace("7000", str(six_nodes.port))
    ran = subprocess.run([sys.executable, "-c", example], capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stderr
    assert ran.stdout == printed
