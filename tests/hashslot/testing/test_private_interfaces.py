"""A feature refuses a version of another library that lacks the internals which it needs."""

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.testing.exploration.clients.client_retries import limit_retries
from hashslot.testing.mocked_time import listen_to_mocked_time, read_mocked_time
from tests.support.tools import require_library

pytest_plugins = ["pytester"]

CHANGED_PYTEST = """
    import pytest

    def pytest_collection_modifyitems():
        del pytest.Function._initrequest
"""


@pytest.mark.real
def test_retry_is_refused_before_any_fault_if_the_policy_has_changed(run):
    run.makepyfile("""
        from redis.retry import Retry

        def test_it(redis_node_proc, monkeypatch):
            monkeypatch.setattr(Retry, "__init__", lambda *args, **options: None)
            with redis_node_proc.explore(retry=True):
                assert False
    """)
    result = run.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["E * The option `retry` does not work with redis * lacks the attribute _retries*"])


def test_changed_policy_is_not_limited(monkeypatch):
    monkeypatch.setattr(Retry, "__init__", lambda *args, **options: None)
    monkeypatch.setattr(Retry, "get_retries", lambda policy: 5, raising=False)
    with limit_retries(lambda: True):
        assert Retry(NoBackoff(), 5).get_retries() == 5


@pytest.mark.real
def test_suite_is_not_explored_but_still_runs_if_pytest_has_changed(run):
    run.makeconftest(CHANGED_PYTEST)
    run.makepyfile("def test_it(redis_node): assert redis_node.ping()")
    run.runpytest_subprocess().assert_outcomes(passed=1)
    result = run.runpytest_subprocess("--hashslot-explore")
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines(["*Fault exploration does not work with pytest *_initrequest*"])


@pytest.mark.real
def test_block_is_not_explored_if_pytest_has_changed(run):
    run.makeconftest(CHANGED_PYTEST)
    run.makepyfile("def test_it(redis_node_proc):\n    with redis_node_proc.explore(): pass")
    result = run.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    result.stdout.fnmatch_lines(["*Fault exploration does not work with pytest *_initrequest*"])


@pytest.mark.parametrize(("module", "name"), [("freezegun.api", "_freeze_time"), ("time_machine", "traveller_stack")])
def test_time_is_not_followed_if_a_library_has_changed(monkeypatch, module, name):
    library = module.partition(".")[0].replace("_", "-")
    monkeypatch.delattr(require_library(module, library), name)
    with pytest.raises(RuntimeError, match=f"follow_time does not work with {library} "), listen_to_mocked_time(print):
        pass


def test_time_of_a_changed_traveller_is_not_read():
    with require_library("time_machine", "time-machine").travel(0) as traveller, pytest.MonkeyPatch.context() as patch:
        traveller._tick = False  # Others can then still read the time.
        patch.delattr(traveller, "_requested")
        with pytest.raises(RuntimeError, match="follow_time does not work with time-machine "):
            read_mocked_time()
