"""Compare function libraries with the real servers: loading, rejecting, calling and listing them."""

import pytest

from tests.support.oracle.oracle import Oracle
from tests.system.oracle.script_replies import ERROR_REPLACEMENTS, check_script_reply

ERROR_REPLACEMENTS |= {
    "Function names can only": "Library names can only",
    "ERR Error registering functions: ERR Library": "ERR Library",
    "ERR Error registering functions: ERR Function": "ERR Function",
}


def make_library(name: str, body: str) -> str:
    return f"#!lua name={name}\n{body}"


REGISTER = "redis.register_function"
ONE = f"{REGISTER}('f', function(keys, args) return {{#keys, #args, keys[1], args[1]}} end)"

MANY = f"""{REGISTER}{{
  function_name='reads', callback=function() return redis.call('get', 'x') end, flags={{'no-writes'}}, description='reads'}}
{REGISTER}{{
  function_name='lies', callback=function() return redis.call('set', 'x', 1) end, flags={{'no-writes', 'allow-stale'}}}}
{REGISTER}('fails', function()
 error('oops') end)
{REGISTER}('wrong', function()
 redis.call('set', 's', 'x')
 return redis.call('lpush', 's', 1) end)
{REGISTER}('undefined', function() return foo end)
{REGISTER}('writes', function() foo = 1 end)
{REGISTER}('registers', function() redis.register_function('z', function() end) end)
{REGISTER}('keys', function() return KEYS end)
{REGISTER}('globals', function()
  local r = {{}} for k in pairs(_G) do if k ~= 'os' and k ~= 'server' then r[#r + 1] = k end end
  table.sort(r) return table.concat(r, ' ') end)
local count = 0
{REGISTER}('counts', function() count = count + 1 return count end)
{REGISTER}('throws', function() error({{err='ERR x'}}) end)
{REGISTER}('answers', function() return redis.error_reply('My x') end)
"""
CALLS = (
    "reads", "lies", "fails", "wrong", "undefined", "writes", "registers", "keys", "globals", "counts", "throws", "answers",
)  # fmt: skip

REFUSED = [
    "return 1",
    "x x",
    "error('x')",
    "redis.call('get', 'x')",
    "foo = 1",
    "return foo",
    "return KEYS",
    "local x = string",
    "local x = pairs",
    "local x = _G",
    "local x = redis.sha1hex",
    "local x = redis.REDIS_VERSION .. redis.LOG_WARNING",
    f"{REGISTER}('g')",
    f"{REGISTER}()",
    f"{REGISTER}(1, 2, 3)",
    f"{REGISTER}('g', 1)",
    f"{REGISTER}({{}}, function() end)",
    f"{REGISTER}{{}}",
    f"{REGISTER}{{function_name='g'}}",
    f"{REGISTER}{{function_name='g', callback=1}}",
    f"{REGISTER}{{function_name='g', callback=function() end, flags=1}}",
    f"{REGISTER}{{function_name='g', callback=function() end, flags={{'nope'}}}}",
    f"{REGISTER}{{function_name='g', callback=function() end, flags={{1}}}}",
    f"{REGISTER}{{function_name='g', callback=function() end, foo=1}}",
    f"{REGISTER}{{function_name='g', callback=function() end, [1]=1}}",
    f"{REGISTER}{{function_name={{}}, callback=function() end}}",
    f"{REGISTER}{{function_name='g', callback=function() end, description={{}}}}",
    f"{REGISTER}{{callback=function() end}}",
    f"{REGISTER}('a b', function() end)",
    f"{REGISTER}('g', function() end) {REGISTER}('g', function() end)",
]


@pytest.fixture(autouse=True)
def no_functions(oracle: Oracle) -> None:
    check_script_reply(oracle, "FUNCTION", "FLUSH")


def test_invalid_libraries_are_rejected_with_the_same_errors(oracle: Oracle) -> None:
    for body in REFUSED:
        check_script_reply(oracle, "FUNCTION", "LOAD", make_library("b", body))
    for name in ("b-c", "", "a b"):
        check_script_reply(oracle, "FUNCTION", "LOAD", make_library(name, ONE))
    for code in ("#!lua\nreturn 1", "#!lua foo=1\n", "#!lua name=a name=b\n", "#!lua name=a", "#!js name=a\nx", "x", ""):
        check_script_reply(oracle, "FUNCTION", "LOAD", code)
    for args in ([], ["x", "y"], ["REPLACE", "x", "y"], ["REPLACE"]):
        check_script_reply(oracle, "FUNCTION", "LOAD", *args)
    check_script_reply(oracle, "FUNCTION", "LIST")


def test_function_names_ignore_case_but_library_names_do_not(oracle: Oracle) -> None:
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("a", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("a", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", "REPLACE", make_library("a", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("b", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("A", f"{REGISTER}('F', function() end)"))
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("A", f"{REGISTER}('h', function() end)"))
    check_script_reply(oracle, "FUNCTION", "LOAD", "REPLACE", make_library("A", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", "REPLACE", make_library("A", "x x"))
    check_script_reply(oracle, "FCALL", "h", 0)
    check_script_reply(oracle, "FCALL", "F", 1, "k", "a", "b")
    check_script_reply(oracle, "FUNCTION", "DELETE", "nope")
    check_script_reply(oracle, "FUNCTION", "DELETE", "A")
    check_script_reply(oracle, "FCALL", "h", 0)
    check_script_reply(oracle, "FUNCTION", "LIST", "LIBRARYNAME", "A*", "WITHCODE")


def test_fcall_replies_match(oracle: Oracle) -> None:
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("a", ONE))
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("many", MANY))
    for keys in ([0], [1, "k", "a", "b"], ["x"], [-1], [3, "a"], [2, "a", "b"]):
        check_script_reply(oracle, "FCALL", "f", *keys)
    for name in CALLS:
        check_script_reply(oracle, "FCALL", name, 0)
    for name in ("reads", "fails", "lies", "nope"):
        check_script_reply(oracle, "FCALL_RO", name, 0)
    check_script_reply(oracle, "FUNCTION", "STATS")
    oracle.check_same_state()


def test_function_list_and_other_subcommands_match(oracle: Oracle) -> None:
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("a", ONE))
    for args in (
        ["WITHCODE"],
        ["LIBRARYNAME", "a", "WITHCODE"],
        ["LIBRARYNAME", "b"],
        ["LIBRARYNAME", ""],
        ["LIBRARYNAME"],
        ["WITHCODE", "WITHCODE"],
        ["LIBRARYNAME", "a", "LIBRARYNAME", "a"],
        ["x"],
    ):
        check_script_reply(oracle, "FUNCTION", "LIST", *args)
    for line in ("KILL", "FLUSH x", "FLUSH ASYNC x", "nope", "RESTORE x", "FLUSH SYNC", "LIST"):
        check_script_reply(oracle, "FUNCTION", *line.split())


def test_function_dump_payloads_restore_on_both_servers(oracle: Oracle) -> None:
    check_script_reply(oracle, "FUNCTION", "LOAD", make_library("many", MANY))
    theirs, ours = oracle.send_to_both("FUNCTION", "DUMP")
    for payload in (theirs.value, ours.value) if oracle.kind == "redis" else (ours.value,):
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload)
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload, "REPLACE")
        check_script_reply(oracle, "FUNCTION", "FLUSH")
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload, "append")
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload, "FLUSH")
        check_script_reply(oracle, "FCALL", "counts", 0)
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload, "x")
        check_script_reply(oracle, "FUNCTION", "RESTORE", payload[:-1] + b"\0")
    oracle.ours.run("FUNCTION", "RESTORE", theirs.value, "FLUSH")
    assert oracle.ours.run("FCALL", "counts", 0) == 1
