"""The pages of the manual that a release names in a message, a help text, a shipped file or its index can still be found."""

import pytest

from tests.support.manual import MOVED_PAGES, PAGES, read_page

NAMED_PAGES = [
    "docs/access.md",
    "docs/admin.md",
    "docs/api.md",
    "docs/compatibility.md",
    "docs/containers.md",
    "docs/durability.md",
    "docs/explanation/durability.md",
    "docs/internals/node.md",
    "docs/internals/ownership.md",
    "docs/internals/tests.md",
    "docs/kubernetes.md",
    "docs/memory.md",
    "docs/plan.md",
    "docs/reference/backups.md",
    "docs/reference/containers.md",
    "docs/reference/plan.md",
    "docs/reference/servers.md",
    "docs/reference/simulation.md",
    "docs/settings.md",
    "docs/simulation-scenarios.md",
    "docs/simulation.md",
    "docs/targets.md",
    "docs/testing.md",
    "docs/tutorials/find-a-bug.md",
    "docs/tutorials/log-to-cluster.md",
]


def test_pages_that_a_release_names_exist() -> None:
    assert [page for page in NAMED_PAGES if page not in PAGES] == []


@pytest.mark.parametrize("page", MOVED_PAGES)
def test_moved_page_links_to_its_new_section(page: str) -> None:
    """`tests/conventions` checks that the link resolves."""
    assert page in NAMED_PAGES
    assert ".md#" in read_page(page)
