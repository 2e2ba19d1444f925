"""The pytest plugin: the default fixtures and their options. `hashslot.factories` creates these and custom fixtures."""

from __future__ import annotations

import pytest

from hashslot import factories

redis_cluster_proc = factories.redis_cluster_proc()
redis_cluster_noproc = factories.redis_cluster_noproc()
redis_cluster = factories.redis_cluster()
redis_cluster_async = factories.redis_cluster_async()
redis_node_proc = factories.redis_node_proc()
redis_node = factories.redis_node()
redis_node_async = factories.redis_node_async()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register each fixture option as a command-line flag and as an ini setting."""
    group = parser.getgroup("hashslot", "Redis clusters for tests (hashslot)")
    for fixture, options in factories.OPTIONS.items():
        for name, help_text in options.items():
            dest, is_repeatable = f"{fixture}_{name}", name == "settings"
            flag = f"--{dest.removesuffix('s') if is_repeatable else dest}".replace("_", "-")
            group.addoption(flag, dest=dest, action="append" if is_repeatable else "store", help=help_text)
            if is_repeatable:
                parser.addini(dest, help_text, type="linelist")
            else:
                parser.addini(dest, help_text)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    """Undo injected failures after a test's fixtures are torn down, so that the next test gets a healthy cluster."""
    if nextitem is not None:
        factories.reset_disturbed_servers()
