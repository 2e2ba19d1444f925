"""The fixtures that pytest has where hashslot is installed. `factories.py` makes them, and more."""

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
    """Each option on the command line and in the ini file."""
    group = parser.getgroup("hashslot", "Redis clusters for tests (hashslot)")
    for fixture, options in factories.OPTIONS.items():
        for name, told in options.items():
            dest, several = f"{fixture}_{name}", name == "settings"
            flag = f"--{dest.removesuffix('s') if several else dest}".replace("_", "-")
            group.addoption(flag, dest=dest, action="append" if several else "store", help=told)
            if several:
                parser.addini(dest, told, type="linelist")
            else:
                parser.addini(dest, told)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(nextitem: pytest.Item | None) -> None:
    """When all fixtures of a test are done with, the next one finds a cluster that works."""
    if nextitem is not None:
        factories.reset_disturbed_servers()
