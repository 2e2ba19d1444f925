"""Runs real applications against hashslot, each with its default configuration and in its own environment.

    HASHSLOT_APPS=all python -m pytest tests/system/applications

runs all of them (the first run installs them, which takes a few minutes), and `HASHSLOT_APPS=celery,bullmq` runs a
selection. Without the variable only `DEFAULT_APPS` run: always in CI, and elsewhere only if their environments are
already cached.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.environments import ensure_node_modules, ensure_python_environment, is_installed
from tests.support.servers import start
from tests.support.six_nodes import SixNodes

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

HERE = Path(__file__).parent
RUN_TIMEOUT_S = 240
DEFAULT_APPS = ("lock", "rq", "redlock")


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
    "bullmq": App("bullmq.mjs", ("bullmq@5",), clustered=True),
    "bee-queue": App("bee-queue.mjs", ("bee-queue@1",)),
    "rate-limiter-flexible": App("rate-limiter-flexible.mjs", ("rate-limiter-flexible@5", "ioredis@5"), clustered=True),
    "redlock": App("redlock.mjs", ("redlock@5.0.0-beta.2", "ioredis@5"), clustered=True),
    "ioredis": App("ioredis.mjs", ("ioredis@5",), clustered=True),
}


def is_selected(name: str) -> bool:
    """Return whether HASHSLOT_APPS, or the default selection, includes the application `name`."""
    wanted = os.environ.get("HASHSLOT_APPS", "")
    return name in wanted.split(",") or wanted == "all" if wanted else name in DEFAULT_APPS


def run_app(name: str, url: str, *, clustered: bool = False) -> None:
    """Run the script of the application `name` against `url`, and fail with its output if a check fails."""
    app = APPS[name]
    is_node = app.script.endswith(".mjs")
    if not is_selected(name):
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
