"""No script crashes a node or exhausts its memory. Includes the published Lua vulnerabilities of Redis and Valkey."""

from collections.abc import Iterator

import pytest

from hashslot.node.scripts import limits
from hashslot.node.scripts.rewriting import prepare_source
from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness

DOUBLED = "local t = {} for i = 1, 60 do t = {t, t} end "
TOO_MANY = "too many values to encode"


@pytest.fixture
def redis(libraries: str) -> Iterator[Harness]:
    harness = start_lua(Harness(settings={"busy-reply-threshold": "0"}), libraries)
    yield harness
    assert harness.run("EVAL", "return cjson.encode({1})", 0) == b"[1]"
    harness.node.script_runner.close()


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("return {unpack({1, 2, 3}, 0, 2^31 - 1)}", "too many results to unpack"),  # CVE-2025-46817
        ("return {unpack({1, 2, 3}, -2^31, 2^31 - 1)}", "too many results to unpack"),
        ("return {unpack({1, 2, 3}, -2^31, -1)}", "too many results to unpack"),
        ("return string.find(string.rep('a', 3e5), string.rep('a?', 3e4))", "pattern too complex"),
        ("return ('a'):rep(3e3):gsub(string.rep('a-', 3e3), '')", "pattern too complex"),
        ("return string.rep('x', 2^31 - 1)", limits.OUT_OF_MEMORY),
        ("return ('=='):rep(2^29)", limits.OUT_OF_MEMORY),  # CVE-2025-46819 and CVE-2022-24834 need a gigabyte or more
        ("table.insert({}, -2^31, 1)", "table range is too large"),
        ("local t = {} t[1] = t t[2] = t return t", TOO_MANY),
        (DOUBLED + "return cjson.encode(t)", TOO_MANY),
        ("local t = {} for i = 1, 20 do t[i] = t end return cmsgpack.pack(t)", TOO_MANY),
        ("local j = cjson.new() j.encode_sparse_array(false, 0) return j.encode({[2^31 - 1] = 1})", TOO_MANY),
        ("local j = cjson.new() j.decode_max_depth(1e9) return j.decode(string.rep('[', 1e6))", "too many nested"),
        ("local j, t = cjson.new(), {} j.encode_max_depth(1e9) t.t = t return j.encode(t)", "excessive nesting"),
        (r"return cmsgpack.unpack(string.rep('\145', 1e6))", "too many values or nested tables"),
        (r"return cmsgpack.unpack(string.rep('\1', 1e6))", "too many values or nested tables"),  # CVE-2018-11218
        (r"return cmsgpack.unpack('\219\255\255\255\255Z')", "Missing bytes in input"),
        (r"return cmsgpack.unpack('\221\255\255\255\255Z')", "Missing bytes in input"),
        ("return struct.pack('>I2147483648', '10')", "integral size overflow"),  # CVE-2015-8080, CVE-2020-14147
        ("return struct.unpack('bc0', '\\255abc')", "data string too short"),  # CVE-2018-11219
        ("return struct.unpack('i', 'abcd', 2^63 - 1024)", "data string too short"),
        ("return struct.unpack(string.rep('b', 9000), string.rep('x', 9000))", "too many results"),
        (
            "local s, t = ('x'):rep(2^20), {} for i = 1, 600 do t[i] = s end redis.call('del', unpack(t))",
            limits.OUT_OF_MEMORY,
        ),
        ("local function f() return 1 + f() end return f()", "stack overflow"),
        ("local function f() return (('x'):gsub('x', f)) end return f()", "stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "stack overflow"),
        ("return assert(loadstring('return ' .. string.rep('(', 1e5)))", "too many syntax levels"),
        ("return assert(loadstring(string.rep(' ', 2^26 + 1)))", limits.SOURCE_TOO_LONG),
    ],
)
def test_script_beyond_a_limit_gets_an_error(redis, script, message):
    assert message in redis.error("EVAL", script, 0)


@pytest.mark.parametrize("call", ["table.insert(t, 1, 1)", "table.remove(t, 1)", "table.foreachi(t, rawequal)"])
def test_table_with_huge_gaps_is_not_traversed(redis, call):
    fields = ", ".join(f"[{2**power}] = 1" for power in range(30))
    assert "table range is too large" in redis.error("EVAL", f"local t = {{{fields}}} {call}", 0)


def test_long_source_is_refused(redis):
    assert limits.SOURCE_TOO_LONG in redis.error("EVAL", b" " * (limits.SOURCE_MAX + 1), 0)


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("return bit.tohex(65535, -2^31)", b"0000FFFF"),  # CVE-2024-31449
        ("return string.rep('', 2^31 - 1)", b""),
        ("return #cjson.decode('[' .. string.rep('1', 1e6) .. ']')", 1),
        ("return load(function() collectgarbage() end, string.rep('n', 50) .. 1)() == nil", 1),  # CVE-2025-49844
        ("local t = {} for i = 1, 7997 do t[i] = i end return redis.call('rpush', 'l', unpack(t))", 7997),
        ("local t = {} for i = 1, 3000 do t[i] = -i end table.sort(t) return t[1]", -3000),
    ],
)
def test_script_at_a_limit_succeeds(redis, script, expected):
    assert redis.run("EVAL", script, 0) == expected


def test_large_reply_without_shared_tables_is_allowed(redis):
    reply = redis.wire("EVAL", "local t = {} for i = 1, 1.1e6 do t[i] = true end return t", 0)
    assert reply.startswith(b"*1100000\r\n")


def test_deeply_nested_reply_is_cut_off(redis):
    """CVE-2021-32626."""
    for script in ("local t = {} t[1] = t return t", "local t = {} t.map = {[t] = 1} return t"):
        assert redis.wire("EVAL", script, 0).count(b"-ERR reached lua stack limit\r\n") == 1


def test_error_reply_cannot_inject_replies(redis):
    """CVE-2025-67733."""
    for script in (
        r"return redis.error_reply('A b\r\n+OK')",
        r"error(redis.error_reply('A b\r\n+OK'))",
        r"error('\r\n+OK')",
    ):
        assert redis.wire("EVAL", script, 0).count(b"\n") == 1


def test_basic_types_have_no_writable_metatable(redis):
    """CVE-2025-46818 and CVE-2022-24735. CVE-2024-46981 needs a finalizer, which only `newproxy` could attach."""
    for value in ("nil", "1", "true", "type", "coroutine.create(function() end)", "''", "cjson.null", "redis"):
        redis.error("EVAL", f"getmetatable({value}).__gc = type", 0)
        redis.error("EVAL", f"setmetatable({value}, {{}})", 0)


@pytest.mark.parametrize("count", [2, 3, 4, 7, 50])
def test_vararg_function_with_many_parameters_keeps_its_meaning(redis, count):
    """CVE-2014-5461: called with few arguments on a small stack, such a function makes Lua write beyond the stack."""
    names = ", ".join(f"p{number}" for number in range(count))
    source = f"""
        local o = {{}}
        function o:m({names}, -- a comment with ) and end
          ...) if p0 then do return p0, p{count - 1}, select('#', ...), ... end end return 'end)' end
        local function old({names}, ...) return arg.n end
        local many = {{}} for i = 1, {count + 2} do many[i] = i end
        return table.concat({{coroutine.wrap(o.m)(), old(unpack(many)), o:m(unpack(many))}}, ' ')
    """
    expected = b"end) 2 1 %d 2 %d %d" % (count, count + 1, count + 2)
    assert redis.run("EVAL", source, 0) == redis.run("EVAL", "return loadstring(ARGV[1])()", 0, source) == expected
    assert (b"m(p0" in prepare_source(source.encode())) == (count == 2)


def test_garbage_of_a_large_script_is_given_back(redis):
    runner = redis.node.script_runner
    assert redis.run("EVAL", "local t = {} for i = 1, 400000 do t[i] = {i, 'n' .. i} end return #t", 0) == 400_000
    assert runner.memory_used < 2 << 20
    assert ("call_later", 1000) in redis.io.calls
