"""Generated plans that start on the last release, and replace one node at a time while the clients run."""

import os
import subprocess
import sys
from itertools import count, islice

import pytest

from hashslot.node.native.choice import NATIVE
from tests.support.tools import ROOT
from tests.system.generated.plan import generate_plan
from tests.system.generated.runner import require_success

pytestmark = [pytest.mark.real, pytest.mark.timeout(600)]

LAST_RELEASE = "22374701"


@pytest.fixture(scope="module")
def last_release(tmp_path_factory) -> str:
    """Return a built checkout of the last release."""
    checkout = tmp_path_factory.mktemp("release")
    archive = subprocess.check_output(["git", "archive", LAST_RELEASE], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=checkout, check=True)
    environment = {**os.environ, "PYTHONPATH": str(checkout)}  # Cython would otherwise read this checkout's declarations.
    subprocess.run([sys.executable, "deploy/build_native.py"], cwd=checkout, env=environment, check=True)
    return str(checkout)


@pytest.mark.parametrize("index", range(2))
@pytest.mark.parametrize("is_synchronous", [False, True], ids=["asynchronous", "synchronous"])
def test_rolling_upgrade_is_invisible_to_clients(runner, last_release, is_synchronous, index):
    plans = (generate_plan(seed, native=NATIVE, processes=True, upgrade_from=last_release) for seed in count())
    fitting = (plan for plan in plans if plan.features.sync == is_synchronous and plan.features.replicas)
    require_success(runner, next(islice(fitting, index, None)))
