"""A terminal in a network namespace of its own."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.support.tools import skip_or_fail
from tests.system.manual.terminal import Terminal, link_common_programs


@pytest.fixture(scope="module")
def system_programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return link_common_programs(tmp_path_factory.mktemp("bin"))


@pytest.fixture
def terminal(tmp_path_factory: pytest.TempPathFactory, system_programs: Path) -> Iterator[Terminal]:
    if reason := missing_requirement():
        skip_or_fail(reason)
    with NamespaceHosts(1) as hosts, Terminal(hosts, tmp_path_factory.mktemp("page"), system_programs) as opened:
        yield opened
