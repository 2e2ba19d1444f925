"""`pytest --hashslot-plan` lists what a cluster would reject, by test and source line."""

import pytest

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

SHOP = """
def checkout(client, user):
    client.pipeline().set(f"user:{user}:cart", "secret" * 999).incr(f"user:{user}:orders").execute()
"""
SUITE = """
import socket, pytest, shop

@pytest.fixture(autouse=True)
def clean(redis_node):
    yield
    redis_node.flushdb()

def test_harmless(redis_node):
    redis_node.mset({"k" * 999 + "{t}": 1, "l" * 999 + "{t}": 2})

def test_restart(redis_node, redis_node_proc):
    redis_node_proc.restart()
    redis_node.eval("return redis.call('get', 'user:3:cart')", 1, "user:3:orders")

@pytest.mark.parametrize("user", [1, 2])
def test_checkout(redis_node, user):
    shop.checkout(redis_node, user)

def test_other_client(redis_node_proc):
    with socket.create_connection((redis_node_proc.host, redis_node_proc.port)) as connection:
        connection.sendall(b"KEYS *\\r\\n")
        connection.recv(9)

def test_explored(redis_node, redis_node_proc):
    with redis_node_proc.explore(faults="closed"):
        redis_node.get("a")

def test_lost_trace(redis_node, redis_node_proc):
    redis_node_proc._parts.group.shared_directory.commands_path.unlink()
    redis_node.mget("a", "b")
"""


@pytest.fixture
def suite(run):
    run.makepyfile(shop=SHOP, test_shop=SUITE)
    return run


@pytest.mark.parametrize(("flags", "status"), [(["--hashslot-plan"], 0), (["--hashslot-plan-check", "-n2"], 1)])
def test_problems_are_listed_with_their_tests_and_lines(suite, flags, status):
    result = suite.runpytest_inprocess(*flags, "-k", "not lost_trace")
    result.assert_outcomes(passed=6)
    expected = [
        "Will it run on a cluster? Not yet.",
        "  Keys in different slots*",
        "* 2  MULTI; SET user:?:cart; INCRBY user:?:orders; EXEC",
        "* at shop.py:2",
        "* in test_shop.py::test_checkout?1?",
        "* in test_shop.py::test_checkout?2?",
        "  Scripts that use undeclared keys*",
        "* 1  EVAL user:3:orders, which runs GET user:3:cart",
        "* at test_shop.py:13",
        "* in test_shop.py::test_restart",
        "  Commands that would reach only one node (single-node):",
        "* 1  KEYS",
        "* at an unknown line*",
        "* in test_shop.py::test_other_client",
        "  The application needs a cluster client*",
    ]
    result.stdout.fnmatch_lines(expected, consecutive=True)
    assert result.ret == status and "  hash tags user:{*}:*" in result.outlines and "secret" not in result.stdout.str()


@pytest.mark.parametrize(("selection", "status"), [("harmless", 0), ("plain", 1)])
def test_check_fails_if_nothing_was_recorded(suite, selection, status):
    suite.makepyfile(test_plain="def test_plain(): pass")
    assert suite.runpytest_inprocess("--hashslot-plan-check", "-k", selection).ret == status


@pytest.mark.parametrize(
    ("selection", "verdict", "status"),
    [("harmless", "Yes", 0), ("harmless or lost_trace", "Uncertain", 1), ("plain", "Unknown", 1)],
)
def test_strict_passes_only_with_a_complete_recording(suite, selection, verdict, status):
    suite.makepyfile(test_plain="def test_plain(): pass")
    result = suite.runpytest_inprocess("--hashslot-plan-strict", "-k", selection)
    assert result.ret == status and f"Will it run on a cluster? {verdict}" in result.stdout.str()


LIBRARY_SUITE = """
import pytest, redis

@pytest.mark.parametrize("name", "abcde")
def test_mget(redis_node, name):
    redis_node.mget(f"{name}x", f"{name}y")

def test_other_database(redis_node_proc):
    with redis.Redis(redis_node_proc.host, redis_node_proc.port, db=1) as client:
        client.get("a")
        client.set("b", 1)

def test_function(redis_node):
    redis_node.function_load("#!lua name=mine\\nredis.register_function('f', function() return 1 end)")
    redis_node.fcall("f", 1, "a")
"""


def test_each_cause_is_one_entry_and_the_change_to_the_code_comes_first(run):
    run.makepyfile(test_library=LIBRARY_SUITE)
    result = run.runpytest_inprocess("--hashslot-plan")
    expected = [
        "* 5  MGET ax ay",
        "* at test_library.py:5",
        "* in *test_mget?a?",
        "* in 4 more tests*",
        "  Databases other*",
    ]
    expected += ["* 3  *", "* at test_library.py:*", "* in *test_other_database", "  Commands that the client must send*"]
    result.stdout.fnmatch_lines(expected, consecutive=True)
    result.stdout.fnmatch_lines(
        ["What would fix it?", "  Send MGET once per slot.*", "  Move those keys*"], consecutive=True
    )


def test_check_passes_with_broadcast_commands_and_accepted_problems(run):
    run.makepyfile(test_library=LIBRARY_SUITE)
    accepted = ["-o", "hashslot_plan_accept=database\nwatch", "--hashslot-plan-accept=cross-slot:MGET"]
    result = run.runpytest_inprocess("--hashslot-plan-strict", *accepted)
    result.stdout.fnmatch_lines(["  Accepted: database (3), cross-slot:MGET (5)", "  Accepted, but not found: watch"])
    assert result.ret == 0
    refused = run.runpytest_inprocess("--hashslot-plan", "--hashslot-plan-accept=MGET")
    assert refused.ret == pytest.ExitCode.USAGE_ERROR and "The kinds are cross-slot" in refused.stderr.str()


def test_flush_is_ignored_in_the_setup_and_teardown_of_a_unittest_case(run):
    run.makepyfile(
        """
        import unittest, pytest

        class TestCase(unittest.TestCase):
            @pytest.fixture(autouse=True)
            def connect(self, redis_node):
                self.client = redis_node

            def setUp(self):
                self.client.flushdb()

            tearDown = setUp

            def test_flush(self):
                self.client.set("a", 1)
                self.client.flushall()
        """
    )
    output = run.runpytest_inprocess("--hashslot-plan").stdout.str()
    assert "1  FLUSHALL" in output and "FLUSHDB" not in output


@pytest.mark.parametrize(("first", "second", "tag"), [("k1", "k2", "{k}*"), (":1:a", ":1:b", ":{*}:a")])
def test_database_is_named_once_and_tags_for_the_tests_keys_need_the_verbose_flag(run, first, second, tag):
    run.makepyfile(
        f"""
        def test_both(redis_node_proc):
            with redis_node_proc.get_client(db=15) as client:
                client.pipeline().set("{first}", 1).set("{second}", 2).execute()
        """
    )
    result = run.runpytest_inprocess("--hashslot-plan")
    result.stdout.fnmatch_lines([f"* MULTI; SET {first}; SET {second}; EXEC (database 15)", "  -v lists 1 proposal whose *"])
    assert tag not in result.stdout.str() and tag in run.runpytest_inprocess("--hashslot-plan", "-v").stdout.str()


def test_all_databases_share_one_entry_and_so_do_all_lines_with_keys(run):
    run.makepyfile(
        test_many="""
        def test_many(redis_node, redis_node_proc):
            for database in (1, 2, 10):
                redis_node_proc.get_client(db=database).get("a")
            redis_node.keys()
            redis_node.keys("a*")
        """
    )
    expected = ["  Databases other*", "* 6  GET a*", "* in databases 1, 2, 10", "* at *", "* in *test_many"]
    expected += ["  Commands that would reach*", "* 2  KEYS", "* at test_many.py:4, and 1 more line"]
    run.runpytest_inprocess("--hashslot-plan").stdout.fnmatch_lines(expected, consecutive=True)


@pytest.mark.parametrize(
    ("batches", "flags", "verdict"),
    [
        ([["a"], ["b"]], [], "Uncertain"),
        ([["a"]], ["--hashslot-plan-accept=cross-slot:MGET"], "Yes"),
        ([["{user}:a"]], [], "Yes"),
        ([["a"], ["a", "b"]], [], "Not yet"),
    ],
)
def test_mget_that_never_has_several_keys_is_uncertain(run, batches, flags, verdict):
    run.makepyfile(test_batch=f"def test_batch(redis_node): [redis_node.mget(keys) for keys in {batches}]")
    output = run.runpytest_inprocess("--hashslot-plan", *flags).stdout.str()
    assert f"cluster? {verdict}" in output
    assert ("MGET at test_batch.py:1 had only one key" in output) == (verdict == "Uncertain")


@pytest.mark.parametrize(("fixture", "target"), [("redis_node", "elasticache"), ("redis_cluster", "elasticache-serverless")])
def test_request_that_the_target_refuses_fails_the_check_although_its_error_is_swallowed(run, fixture, target):
    run.makepyfile(
        test_setup=f"""
        import contextlib, redis
        def test_setup({fixture}):
            {fixture}.set("a", 1)
            with contextlib.suppress(redis.ResponseError):
                {fixture}.config_set("notify-keyspace-events", "KEA")
        """
    )
    flags = ("--hashslot-plan-check", f"--hashslot-target={target}")
    result = run.runpytest_inprocess(*flags)
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["* (unavailable):", "*  CONFIG SET", "* at test_setup.py:5"], consecutive=True)
    assert result.ret == 1 and run.runpytest_inprocess(*flags, "--hashslot-plan-accept=unavailable:CONFIG").ret == 0
