"""A changed cluster's directory, Compose volumes, a backup, accepted findings and schedules of version 0.6.0 still open.

That version ran two clusters on the native engine. Each received `contents.LIBRARY` and `EVERY_TYPE`, rewrote its AOFs, was
changed as below, and then received `AFTER_REWRITE`. Both had the contents of 0.5.0's clusters. Logs and locks were left out.

| Directory | Origin |
|---|---|
| cluster | `hashslot up --port 19401 --dir cluster --appendonly yes --cluster-node-timeout 3000`, then `scale --shards 4` |
| | and `restart --setting maxmemory=1gb`. All processes got SIGKILL at once. |
| backup | `hashslot cluster backup` of that cluster. |
| compose | The entry point, with the Compose file's command and variables, as plain processes on 127.0.6.1 to 127.0.6.6. |
| | The slot of {b} moved to the second shard, and the fourth node replaced the first. All nodes got SIGTERM. |
| exploration | `pytest --hashslot-explore-update` wrote `accepted.txt`, and the suite then passed with it. |
| experiments | `--show` printed the built-in schedules. `by_hand.json` is the row of `by_hand.toml`, less its phases. |
"""

import json
import shutil
import subprocess
import sys

import pytest
from redis.cluster import RedisCluster

from hashslot import experiment
from hashslot.experiments.catalog import load_experiment
from hashslot.experiments.sweep import plan_sweep
from tests.support.admin_tool import run
from tests.support.processes.up import UpProcess
from tests.system.released.stored_clusters import CONTENTS, WITH_NEW_KEY, call, check_cluster, check_compose_volumes
from tests.system.released.versions import get_directory

pytestmark = pytest.mark.real

STORED = get_directory("0.6.0")
SCALED_PORTS = range(19401, 19409)
COMPOSE_PORTS = range(19411, 19417)
SHOWN_SCHEDULES = sorted(path for path in (STORED / "experiments").glob("*.toml") if path.stem != "by_hand")


def check_scaled_cluster(expected):
    check_cluster(SCALED_PORTS, expected)
    limits = [call(port, "CONFIG", "GET", "maxmemory") for port in SCALED_PORTS]
    assert limits == [[b"maxmemory", b"1073741824"]] * len(SCALED_PORTS)


def test_scaled_cluster_keeps_its_size_its_changed_setting_and_its_data(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    outdated_line = "--dir", str(directory), "--appendonly", "yes", "--maxmemory", "2gb"
    with UpProcess(*outdated_line, nodes=6, port=SCALED_PORTS[0]):
        check_scaled_cluster(CONTENTS)
        with RedisCluster("127.0.0.1", SCALED_PORTS[0]) as client:
            client.set("{b}new", "upgraded")
        check_scaled_cluster(WITH_NEW_KEY)

    # The second start reads what this version has made of the files.
    with UpProcess(*outdated_line, nodes=6, port=SCALED_PORTS[0]):
        check_scaled_cluster(WITH_NEW_KEY)


def test_compose_volumes_keep_their_nodes_and_data_at_new_addresses(tmp_path):
    check_compose_volumes(STORED / "compose", COMPOSE_PORTS, tmp_path)


def test_backup_is_restored_into_another_number_of_shards():
    with UpProcess() as cluster:
        run("restore", f"127.0.0.1:{cluster.port}", STORED / "backup", "--yes")
        check_cluster(cluster.ports, CONTENTS)


def test_accepted_findings_are_still_accepted(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)  # CI's options need plugins that the project turns off.
    project = shutil.copytree(STORED / "exploration", tmp_path / "project")
    (project / "tests.py.txt").rename(project / "tests.py")
    command = [sys.executable, "-X", "utf8", "-m", "pytest"]
    result = subprocess.run(command, cwd=project, capture_output=True, encoding="utf-8", timeout=280, check=False)
    assert result.returncode == 0, result.stdout
    assert "accepted.txt: 5 occurred, 0 gone, and 0 not fully checked." in result.stdout


@pytest.mark.parametrize("path", SHOWN_SCHEDULES, ids=lambda path: path.stem)
def test_shown_schedule_plans_the_same_run_as_the_built_in_experiment(path):
    (copy,) = plan_sweep(load_experiment(path), {})
    original = plan_sweep(load_experiment(path.stem), {})[0]
    assert (copy.steps, copy.load, copy.settings) == (original.steps, original.load, original.settings)


def test_schedule_runs_with_the_same_parameters_and_reports_the_same_metrics():
    schedule = STORED / "experiments" / "by_hand.toml"
    recorded = json.loads(schedule.with_suffix(".json").read_text(encoding="utf-8"))
    (row,) = experiment.run(schedule).rows()
    names = list(recorded)
    parameters = names[: names.index("length_s")]
    assert [name for name in names if name not in row] == []
    for name in [*parameters, "slots_moved"]:
        assert row[name] == recorded[name], name
