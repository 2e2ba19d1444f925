"""The site builds without a warning, has every page in its navigation, and loads nothing from elsewhere."""

import re

import pytest

from deploy.manual.site import build_site, convert_links, copy_pages
from tests.support.tools import ROOT


def test_site_builds_strictly_and_needs_no_other_host(tmp_path):
    assert build_site(tmp_path)
    index = (tmp_path / "search.json").read_text(encoding="utf-8")
    assert "UNCOMMITTED" in index and '"location":"overview/' in index and '"location":"internals/' not in index
    remote = re.compile(r"""(?:\bsrc=|<link [^>]*href=|url\(|@import )["']?(?:https?:)?//[^ >]+""")
    files = [*tmp_path.rglob("*.html"), *tmp_path.rglob("*.css")]
    assert [found for path in files for found in remote.findall(path.read_text(encoding="utf-8"))] == []


def test_configuration_lists_exactly_the_pages_that_exist(tmp_path):
    copy_pages(docs := tmp_path / "docs")
    listed = re.findall(r"^ .* /?(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8"), re.M)
    assert sorted(listed) == sorted(page.relative_to(docs).as_posix() for page in docs.rglob("*.md"))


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
