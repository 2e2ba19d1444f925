"""One round of each of the most important faults, in network namespaces. `python -m tests.system.faults` runs
many rounds of all.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.processes.cluster import CLIENT, NODES, NamespaceCluster
from tests.support.processes.namespaces import NamespaceHosts, missing_requirement
from tests.system.faults.moves import kill_side
from tests.system.faults.rounds import isolate, kill, stop

pytestmark = pytest.mark.real

TIMEOUT_MS = 1000


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NamespaceCluster]:
    if reason := missing_requirement():
        if os.environ.get("CI"):
            pytest.fail(reason)
        pytest.skip(reason)
    directory: Path = tmp_path_factory.mktemp("rounds")
    with contextlib.ExitStack() as stack:
        hosts = stack.enter_context(NamespaceHosts(NODES + 1))
        stack.enter_context(hosts.entered(CLIENT))
        yield stack.enter_context(NamespaceCluster(hosts, directory, timeout_ms=TIMEOUT_MS))


def test_killed_primary_loses_no_acknowledged_write(nodes: NamespaceCluster) -> None:
    outcome = kill(nodes, 0)
    assert outcome.acknowledged > 100 and outcome.lost == 0, f"{outcome}\n{nodes.log_tails()}"


def test_suspended_primary_loses_no_acknowledged_write_when_it_resumes(nodes: NamespaceCluster) -> None:
    outcome = stop(nodes, 1)
    assert outcome.acknowledged > 100 and outcome.lost == 0, f"{outcome}\n{nodes.log_tails()}"


def test_isolated_primary_stops_before_its_successor_begins(nodes: NamespaceCluster) -> None:
    outcome = isolate(nodes, 2)
    assert outcome.acknowledged > 100, f"{outcome}\n{nodes.log_tails()}"
    assert outcome.late_writes == 0, f"{outcome}\n{nodes.log_tails()}"


@pytest.mark.parametrize("side", ["source", "target"])
def test_killing_either_side_after_the_migration_grant_loses_no_write(nodes: NamespaceCluster, side: str) -> None:
    outcome = kill_side(nodes, 3, phase="failover-granted", side=side)
    assert outcome.acknowledged > 100 and outcome.lost == 0, f"{outcome}\n{nodes.log_tails()}"
