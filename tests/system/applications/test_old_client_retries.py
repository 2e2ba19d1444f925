"""The option `retry` with old releases of redis-py. Outside CI, HASHSLOT_APPS=all installs them."""

import pytest

from tests.system.applications.old_clients import run_with_release

pytestmark = pytest.mark.real

SCRIPT = """
import sys, hashslot, redis

assert redis.__version__ == sys.argv[1]
with hashslot.Server() as server:
    client = redis.from_url(server.url)
    for write in (
        lambda: client.incr("n"),
        lambda: client.pipeline(transaction=False).incr("n").execute(),
        lambda: client.pipeline(transaction=True).incr("n").execute(),
    ):
        for run in server.explore_runs():
            with run:
                with server.explore(faults="lost-reply", retry=True):
                    write()
                assert client.get("n") == (b"2" if run.result.plan.injections else b"1")
"""


@pytest.mark.parametrize("version", ["4.6.0", "5.0.1"])
def test_command_pipeline_and_transaction_are_repeated(version: str) -> None:
    result = run_with_release(f"redis=={version}", "-c", SCRIPT, version)
    assert result.returncode == 0 and result.stderr.count("A write took effect twice") == 3, result.stderr


def test_redis_py_3_is_refused():
    result = run_with_release("redis==3.5.3", "-c", SCRIPT, "3.5.3")
    assert result.returncode != 0 and "needs redis-py 4 or later" in result.stderr, result.stderr
