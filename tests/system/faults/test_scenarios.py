"""Every fault scenario on real processes. `python -m tests.bench.durability` measures those with an AOF, also on Valkey."""

import os

import pytest

from tests.support.faults.scenarios import SCENARIOS, SCENARIOS_WITHOUT_AOF
from tests.support.faults.trial import MODES, run_trial
from tests.support.processes.namespaces import missing_requirement

pytestmark = pytest.mark.real

TIMEOUT_MS = 1000


def check_requirements(scenario):
    if (scenario.needs_hosts or scenario.needs_disks) and (reason := missing_requirement()):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(reason)


@pytest.mark.parametrize("mode", ["async", "sync"])
@pytest.mark.parametrize("name", SCENARIOS)
def test_cluster_recovers_by_itself_and_keeps_the_writes_that_its_mode_promises(name, mode, tmp_path):
    scenario = SCENARIOS[name]
    check_requirements(scenario)
    outcome = run_trial(scenario, MODES[mode], tmp_path, TIMEOUT_MS)
    may_lose = mode == "async" and scenario.loses_if_asynchronous
    assert outcome.lost == 0 or may_lose, f"{outcome}\n{outcome.logs}"


@pytest.mark.parametrize("name", SCENARIOS_WITHOUT_AOF)
def test_cluster_without_an_aof_recovers_by_itself_and_keeps_its_writes(name, tmp_path):
    """Safety rule: Replies wait up to 0.5 s until the stream is in the replicas' sockets
    (`node/replies/held_replies.py`), and a replica reads all that a dead primary sent (`node/net/peers/unread.py`).
    Otherwise `kill -9` loses the last writes.
    """
    scenario = SCENARIOS_WITHOUT_AOF[name]
    check_requirements(scenario)
    outcome = run_trial(scenario, MODES["async"], tmp_path, TIMEOUT_MS)
    assert outcome.lost == 0 or scenario.loses_if_asynchronous, f"{outcome}\n{outcome.logs}"
