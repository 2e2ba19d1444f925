"""The site builds without a warning, has every page in its navigation, and loads nothing from elsewhere."""

import re
import subprocess
import sys

import pytest

from deploy.manual.mkdocs_hooks import convert_links
from tests.support.tools import ROOT


@pytest.mark.timeout(300)
def test_site_builds_strictly_and_needs_no_other_host(tmp_path):
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", tmp_path]
    built = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert built.returncode == 0, built.stderr
    assert "UNCOMMITTED" in (tmp_path / "search/search_index.json").read_text(encoding="utf-8")
    remote = re.compile(r"""(?:\bsrc=|<link [^>]*href=|url\(|@import )["']?(?:https?:)?//[^ >]+""")
    files = [*tmp_path.rglob("*.html"), *tmp_path.rglob("*.css")]
    assert [found for path in files for found in remote.findall(path.read_text(encoding="utf-8"))] == []


@pytest.mark.parametrize(
    ("page", "markdown", "expected"),
    [
        ("overview.md", "[a](docs/cli.md#x) [b](CHANGELOG.md)", "[a](cli.md#x) [b](changelog.md)"),
        ("tutorials/a.md", "[a](../../README.md#x) [b](../cli.md)", "[a](../overview.md#x) [b](../cli.md)"),
        ("internals/contributing.md", "[units](node/native/units) [c](ARCHITECTURE.md)", "units [c](architecture.md)"),
        ("cli.md", "[a](#x) [b](https://example.org/a.md)\n```\nf[0](../README.md)\n```", None),
        ("cli.md", "[a](../missing.md)", "[a](missing.md)"),
    ],
)
def test_links_become_relative_to_the_site(page, markdown, expected):
    assert convert_links(markdown, page) == (expected or markdown)
