"""Explorations under the pytest plugin: fixtures, asyncio, unittest, xdist, mocked time and whole bodies."""

import pytest

from tests.support.tools import require_library

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

CONFTEST = """
from hashslot import factories
client = factories.redis_node(socket_timeout=None)
async_client = factories.redis_node_async(socket_timeout=None)
"""


def test_each_run_has_new_function_fixtures_and_the_test_has_one_result(run):
    require_library("freezegun", "freezegun")
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_all="""
        import asyncio, unittest, freezegun, pytest
        modules = []

        @pytest.mark.asyncio
        async def test_async(async_client, redis_node_proc):
            with redis_node_proc.explore():
                await asyncio.gather(async_client.incr("n"))
            assert await async_client.get("n") == b"1"

        @pytest.fixture(scope="module")
        def stock(redis_node_proc):
            modules.append(1)
            with redis_node_proc.get_client() as client:
                client.set("stock", 5)

        class TestFresh:
            def test_state(self, stock, client, redis_node_proc, tmp_path, caplog):
                assert modules == [1] and not vars(self) and client.getdel("stock") == b"5"
                self.used = (tmp_path / "new").mkdir()
                with freezegun.freeze_time("2024-01-01") as clock, redis_node_proc.explore():
                    client.set("a", 1, ex=10)
                    clock.tick(3)
                    assert client.ttl("a") == 7
                with redis_node_proc.explore(faults="closed"):
                    client.get("b")

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def connect(self, client, redis_node_proc):
                self.client, self.server = client, redis_node_proc

            def test_unittest(self):
                with self.server.explore():
                    self.client.incr("n")
                with self.subTest():
                    self.assertEqual(self.client.get("n"), b"1")

        @pytest.mark.xfail(strict=True)
        def test_known_bug(client, redis_node_proc):
            with redis_node_proc.explore():
                assert client.incr("n") == 1

        @pytest.fixture
        def verified(client):
            yield
            assert client.exists("a")

        def test_checked_in_teardown(client, redis_node_proc, verified):
            with redis_node_proc.explore(faults="closed"):
                client.set("a", 1)

        def test_limit(client, redis_node_proc):
            with redis_node_proc.explore(max_runs=1):
                client.get("a")
        """
    )
    result = run.runpytest_subprocess("-n1", "--hashslot-follow-time")
    result.assert_outcomes(passed=2, failed=2, xfailed=1, skipped=1)
    result.stdout.fnmatch_lines_random(
        [
            "From:    test_all.py:7",
            "*test_async: 2 of 5 runs with faults at 1 request failed*",
            "*test_unittest: 2 of 5 runs with faults at 1 request failed*",
            "*test_state: 9 runs with faults at 3 requests: 7 passed*",
            "*test_limit: Incomplete: 1 run *",
        ]
    )


def test_flag_explores_whole_bodies(run):
    run.makeconftest(CONFTEST)
    run.makepyfile(
        test_old="""
        def test_unsafe(client):
            assert client.incr("n") == 1

        def test_without_requests():
            pass

        def test_own_fault(client, redis_node_proc):
            redis_node_proc.answer("n", "LOST")
            assert client.incr("n") == 2

        def test_own_loop(client, redis_node_proc):
            for run in redis_node_proc.explore_runs():
                with run, redis_node_proc.explore():
                    client.get("n")

        def test_own_block(client, redis_node_proc):
            assert client.incr("n") == 1
            with redis_node_proc.explore():
                client.get("n")
        """
    )
    result = run.runpytest_inprocess("--hashslot-explore")
    result.assert_outcomes(passed=4, failed=1)
    replay = "test_old.py::test_unsafe --hashslot-explore --hashslot-replay=lost-reply/incrby/n/1w@redis_node_proc"
    result.stdout.fnmatch_lines_random([f"Replay:  pytest {replay}", "*own_fault: Not explored*", "*own_block: 3 runs *"])
    run.runpytest_inprocess(*replay.split()).stdout.fnmatch_lines(["E *assert 2 == 1"])
