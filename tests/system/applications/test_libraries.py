"""Runs real applications against hashslot, each with its default configuration and in its own environment.

    HASHSLOT_APPS=all python -m pytest tests/system/applications

runs all of them (the first run installs them, which takes a few minutes), and `HASHSLOT_APPS=celery,bullmq` runs a
selection. Without the variable only `DEFAULT_APPS` run, and `PLANNED_APPS` for `hashslot plan`: always in CI, and elsewhere
only if their environments are already cached.
"""

import asyncio
import math
import os
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from hashslot import plan
from hashslot.formats.tag_rules import TagRules
from hashslot.plan.operations import group_operations
from hashslot.plan.problems import find_problems
from hashslot.plan.reading.sources import WorkloadSource
from hashslot.plan.replaying.replay import LogReplay
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.environments import ensure_node_modules, ensure_python_environment, is_installed
from tests.support.processes.monitor_logs import record_monitor_log
from tests.support.processes.servers import start
from tests.support.processes.six_nodes import SixNodes

pytestmark = pytest.mark.real

HERE = Path(__file__).parent
RUN_TIMEOUT_S = 240
DEFAULT_APPS = ("lock", "rq", "redlock")
SEARCH_PACKAGES = ("langgraph>=1", "langgraph-checkpoint-redis", "langchain-redis", "redisvl")
PLANNED_APPS = ("rq", "bullmq", "django-redis")


@dataclass(frozen=True)
class App:
    """An application to test: its script in `python/` or `node/`, its requirements, and whether it supports clusters."""

    script: str
    packages: tuple[str, ...]
    clustered: bool = False


APPS = {
    "celery": App("celery_app.py", ("celery[redis]>=5.4",)),
    "rq": App("rq_app.py", ("rq>=2", "rq-scheduler>=0.14")),
    "dramatiq": App("dramatiq_app.py", ("dramatiq[redis]>=1.17",)),
    "huey": App("huey_app.py", ("huey>=2.5", "redis>=5")),
    "arq": App("arq_app.py", ("arq>=0.26",)),
    "taskiq": App("taskiq_app.py", ("taskiq-redis>=1",), clustered=True),
    "saq": App("saq_app.py", ("saq[redis]>=0.22", "typing-extensions")),
    "flask-limiter": App("flask_limiter_app.py", ("flask-limiter[redis]>=3.8",), clustered=True),
    "django-redis": App("django_redis_app.py", ("django-redis>=5.4",)),
    "channels-redis": App("channels_redis_app.py", ("channels-redis>=4.2", "channels>=4")),
    "lock": App("lock_app.py", ("redis>=5",), clustered=True),
    "langgraph": App("langgraph_app.py", SEARCH_PACKAGES),
    "langchain": App("langchain_app.py", SEARCH_PACKAGES),
    "redisvl": App("redisvl_app.py", SEARCH_PACKAGES, clustered=True),
    "redis-om": App("redis_om_app.py", ("redis-om>=1.2",)),
    "bullmq": App("bullmq.mjs", ("bullmq@6", "ioredis@6"), clustered=True),
    "bee-queue": App("bee-queue.mjs", ("bee-queue@2",)),
    "rate-limiter-flexible": App("rate-limiter-flexible.mjs", ("rate-limiter-flexible@11", "ioredis@6"), clustered=True),
    "redlock": App("redlock.mjs", ("redlock@5.0.0-beta.2", "ioredis@6"), clustered=True),
    "ioredis": App("ioredis.mjs", ("ioredis@6",), clustered=True),
}


def is_selected(name: str, default: Sequence[str]) -> bool:
    """Return whether HASHSLOT_APPS, or else the `default` selection, includes the application `name`."""
    wanted = os.environ.get("HASHSLOT_APPS", "")
    return name in wanted.split(",") or wanted == "all" if wanted else name in default


def run_app(name: str, url: str, *, clustered: bool = False, default: Sequence[str] = DEFAULT_APPS) -> None:
    """Run the script of the application `name` against `url`, and fail with its output if a check fails."""
    app = APPS[name]
    is_node = app.script.endswith(".mjs")
    if not is_selected(name, default):
        pytest.skip(f"HASHSLOT_APPS={name} or HASHSLOT_APPS=all runs it")
    may_install = os.environ.get("CI") or os.environ.get("HASHSLOT_APPS")
    if not (may_install or is_installed("node" if is_node else "python", app.packages)):
        pytest.skip(f"its packages are not installed yet: HASHSLOT_APPS={name} does that")
    if is_node:
        modules = ensure_node_modules(app.packages)
        # Node.js resolves modules relative to the importing script.
        for script in (HERE / "node").glob("*.mjs"):
            shutil.copy(script, modules / script.name)
        command, directory = ["node", app.script], modules
    else:
        command, directory = [str(ensure_python_environment(app.packages)), app.script], HERE / "python"
    # Keep the test interpreter's settings away from the application's interpreter.
    environment = {key: value for key, value in os.environ.items() if not key.startswith(("PYTHON", "HASHSLOT", "VIRTUAL"))}
    command += [url, *(["cluster"] if clustered else [])]
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=RUN_TIMEOUT_S)
    assert done.returncode == 0, f"{name}\n{done.stdout[-3000:]}\n{done.stderr[-5000:]}"
    assert done.stdout.count("ok ") >= 1, done.stdout


@pytest.mark.parametrize("name", APPS)
def test_app_works_on_a_standalone_server(name: str, tmp_path: Path) -> None:
    with start("hashslot", tmp_path) as server:
        run_app(name, f"redis://127.0.0.1:{server.port}/0")


@pytest.mark.parametrize("name", [name for name, app in APPS.items() if app.clustered])
def test_app_works_on_a_cluster(name: str, six_nodes: SixNodes) -> None:
    run_app(name, f"redis://127.0.0.1:{six_nodes.port}/0", clustered=True)


@pytest.fixture(scope="module")
def redis_cluster_of_three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    with ProcessCluster(tmp_path_factory.mktemp("redis"), ["redis8"] * 3, formed_by="files") as cluster:
        yield cluster


def predict_problem_lines(log: Path, tags: list[str]) -> dict[int, str]:
    """Return the line of each operation in `log` that plan expects a cluster to reject, with the kind of problem."""
    return {
        operation.request.line: kind
        for operation in group_operations(WorkloadSource(log).read())
        for kind, _, _ in find_problems(operation, operation.list_used_keys(), TagRules(tags).find_slot)
        if kind in ("cross-slot", "undeclared-keys")
    }


def to_percentages(counts: Sequence[int]) -> list[float]:
    return [round(100 * count / sum(counts), 1) for count in counts]


def compare_plan_with_replay(cluster: ProcessCluster, log: Path, tags: list[str]) -> dict[int, str]:
    """Assert that a replay of `log` agrees with its plan, and return the kind of each rejected line."""
    report, rejected = plan.run(log, shards=3, tags=tags), dict[int, str]()
    node_logs = [log.with_name(f"node{node}.log") for node in cluster.all]
    with ExitStack() as stack:
        for node, node_log in zip(cluster.servers, node_logs, strict=True):
            node.execute("FLUSHALL")
            stack.enter_context(record_monitor_log(node, node_log))
        options = {"speed": math.inf, "timeout_s": 30, "tags": tags, "on_rejected": rejected.__setitem__}
        stats = asyncio.run(LogReplay(log, [cluster.addresses[0]], **options).run())
    predicted = predict_problem_lines(log, tags)
    counted = sum((Counter({problem.kind: problem.count}) for problem in report.problems), Counter())
    assert Counter(predicted.values()).items() <= counted.items()
    # A script's undeclared key is served if it happens to be on the same shard.
    assert {line: kind for line, kind in predicted.items() if kind == "cross-slot" or line in rejected} == rejected
    planned = to_percentages([shard.requests for shard in report.layouts[0].per_shard])
    answered = to_percentages([stats.by_node[cluster.addresses[node]] for node in cluster.all])
    # The nodes' own logs lack what they rejected, so they are comparable only if that is nothing.
    logged = to_percentages([plan.run(node_log, shards=1).layouts[0].per_shard[0].requests for node_log in node_logs])
    print(f"{tags}: {report.requests} requests; predicted {dict(counted)}, rejected {dict(stats.rejected)}")
    print(f"  shares: planned {planned}, answered {answered}, in the nodes' logs {logged}; {stats.error_replies}")
    assert not stats.errors and planned == pytest.approx(answered, abs=2)
    assert rejected or planned == pytest.approx(logged, abs=2)
    return rejected


@pytest.mark.parametrize("name", PLANNED_APPS)
def test_plan_agrees_with_a_replay_on_a_redis_cluster(
    name: str, redis_cluster_of_three: ProcessCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("BULLMQ_PREFIX", "bull")  # Its default, which has no hash tag.
    log = tmp_path / "monitor.log"
    with start("redis", tmp_path) as server, record_monitor_log(server, log):
        run_app(name, f"redis://127.0.0.1:{server.port}/0", default=PLANNED_APPS)
    assert compare_plan_with_replay(redis_cluster_of_three, log, [])
    report = plan.run(log)
    assert not compare_plan_with_replay(redis_cluster_of_three, log, report.proposals[0].tags)
    if name == "bullmq":
        assert "What would fix it?\n  --tag 'bull:{*}:*'\n" in report.text() and "out of the" not in report.text()
