"""The Lua sandbox, on an in-process node: everything that scripts must not reach is rejected with a clear error."""

from typing import Any

import hiredis
import pytest

from tests.node.scripts.libraries import start_lua
from tests.support.harness import Harness

FORBIDDEN_GLOBALS = [
    "python",
    "io",
    "debug",
    "package",
    "require",
    "module",
    "dofile",
    "loadfile",
    "print",
    "getfenv",
    "setfenv",
    "newproxy",
    "host",
    "libraries",
    "arg",
]


@pytest.fixture
def redis(libraries: str) -> Harness:
    return start_lua(Harness(), libraries)


@pytest.mark.parametrize("name", FORBIDDEN_GLOBALS)
def test_unsafe_globals_do_not_exist(redis: Harness, name: str) -> None:
    assert f"nonexistent global variable '{name}'" in redis.error("EVAL", f"return {name}", 0)
    assert redis.run("EVAL", f"return rawget(_G, '{name}')", 0) is None


def test_os_library_has_only_clock(redis: Harness) -> None:
    assert redis.run("EVAL", "local n = {} for k in pairs(os) do n[#n + 1] = k end return table.concat(n)", 0) == b"clock"


@pytest.mark.parametrize(
    "script",
    [
        r"return loadstring('\27Lua')",
        "return loadstring(string.dump(function() return 1 end))",
        "local once = string.dump(function() end) return load(function() local s = once once = nil return s end)",
    ],
)
def test_compiled_code_is_refused(redis: Harness, script: str) -> None:
    assert redis.run("EVAL", script, 0) is None
    assert "compiled code is not allowed" in redis.error("EVAL", "\x1bLua", 0)


@pytest.mark.parametrize(
    "script",
    [
        "x = 1",
        "_G.x = 1",
        "rawset(_G, 'x', 1)",
        "string.rep = nil",
        "rawset(string, 'rep', 1)",
        "redis.call = nil",
        "cjson.encode = nil",
        "table.insert(redis, 1)",
        "table.insert(_G, 1)",
        "setmetatable(_G, {})",
        "setmetatable(string, {})",
        "getmetatable('').__index = {}",
        "getmetatable('').__index.rep = 1",
        "getmetatable(_G).__index = {}",
        "getmetatable(redis).__newindex = nil",
        "for _, t in pairs(_G) do if type(t) == 'table' then rawset(t, 'x', 1) end end",
        "local _, t = pairs(string) t.x = 1",
        "local _, t = next(_G) rawset(t, 'x', 1)",
        "loadstring('x = 1')()",
        "coroutine.wrap(function() x = 1 end)()",
    ],
)
def test_shared_tables_cannot_be_modified(redis: Harness, script: str) -> None:
    probe = "return {rawget(_G, 'x') or 0, string.rep('a', 3), cjson.encode({1}), #redis, #_G, type(redis.call)}"
    before = redis.run("EVAL", probe, 0)
    redis.error("EVAL", script, 0)
    assert redis.run("EVAL", probe, 0) == before


FUNCTIONS = """
    local seen, found = {}, {}
    local function walk(value, path)
      if type(value) == 'function' then found[#found + 1] = {value, path} end
      if type(value) ~= 'table' or seen[value] then return end
      seen[value] = true
      for key, inner in pairs(value) do walk(inner, path .. '.' .. tostring(key)) end
    end
    walk(_G, '_G')
"""


def test_no_reachable_value_is_a_python_object(redis: Harness) -> None:
    """Every function is a Lua function without fields, and everything else is a table, a string or a number."""
    script = f"""{FUNCTIONS}
        local odd = {{}}
        for _, one in ipairs(found) do
          local ok, field = pcall(function() return one[1].__globals__ end)
          if ok or one[2]:find('__') then odd[#odd + 1] = one[2] end
        end
        return {{#found, odd}}
    """
    count, odd = _eval_to_list(redis, script)
    assert count > 100
    assert odd == []


def _eval_to_list(redis: Harness, script: str) -> list[Any]:
    reader = hiredis.Reader()
    reader.feed(redis.wire("EVAL", script, 0))
    items = reader.gets()
    assert isinstance(items, list), items
    return items


def test_api_errors_are_only_strings_and_tables(redis: Harness) -> None:
    """Whatever the arguments, `pcall` and `xpcall` never expose a Python object."""
    script = f"""{FUNCTIONS}
        local odd, same = {{}}, function(problem) return problem end
        local given = {{
          {{}}, {{nil}}, {{1}}, {{-1, 2}}, {{'x'}}, {{'x', 'y', {{}}}}, {{{{}}}}, {{{{}}, {{}}}}, {{true}}, {{redis.call}},
          {{coroutine.create(same)}}, {{cjson.null}}, {{0/0, 1/0}}, {{'i33', 'x'}}, {{2, 2^70}}, {{'get', redis.call}},
        }}
        local function through_xpcall(f, ...)
          local arguments = {{...}}
          return xpcall(function() return f(unpack(arguments)) end, same)
        end
        local function through_coroutine(f, ...)
          return coroutine.resume(coroutine.create(function(...) return f(...) end), ...)
        end
        for _, one in ipairs(found) do
          for _, arguments in ipairs(given) do
            for _, try in ipairs({{pcall, through_xpcall, through_coroutine}}) do
              if not one[2]:find('yield') then
                for _, value in pairs({{try(one[1], unpack(arguments))}}) do
                  if type(value) == 'userdata' and value ~= cjson.null then odd[#odd + 1] = one[2] end
                end
              end
            end
          end
        end
        return odd
    """
    assert _eval_to_list(redis, script) == []


def test_python_exception_does_not_reach_a_script(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    """A bug in a command handler becomes an ordinary error."""

    def broken(ctx: object, args: object) -> None:
        raise RuntimeError("secret")

    command = redis.node.commands.by_name[b"get"]
    monkeypatch.setattr(command, "handler", broken)
    for call in ("pcall(redis.call, 'get', 'k')", "true, redis.pcall('get', 'k').err"):
        reply = redis.run("EVAL", f"local ok, problem = {call} return type(problem) .. problem", 0)
        assert reply == b"stringERR internal error, see the log of this node"


def test_scripts_leave_nothing_behind(redis: Harness) -> None:
    redis.run("EVAL", "KEYS.x = 1 ARGV.x = 1 table.insert(KEYS, 'z') return 1", 1, "k")
    assert redis.run("EVAL", "return tostring(KEYS.x) .. tostring(ARGV.x) .. #KEYS", 0) == b"nilnil0"


def test_garbage_collector_cannot_be_stopped(redis: Harness) -> None:
    assert redis.run("EVAL", "return collectgarbage('stop')", 0) == 0
    assert redis.run("EVAL", "return collectgarbage('count') > 0", 0) == 1


@pytest.mark.parametrize(
    "script",
    [
        "return #string.rep('x', 2^31 - 1)",
        "local s = string.rep('x', 2^20) while true do s = s .. s end",
        "local t = {} local s = string.rep('x', 2^20) while true do t[#t + 1] = s .. #t end",
    ],
)
def test_memory_is_bounded(redis: Harness, script: str) -> None:
    assert "not enough memory" in redis.error("EVAL", script, 0)
    assert redis.run("EVAL", "return 1", 0) == 1


def test_script_over_the_memory_limit_cannot_call_commands(redis: Harness) -> None:
    script = "local s = string.rep('x', 2^29) .. 'x' return {pcall(redis.call, 'set', 'k', 'v')}"
    assert b"not enough memory" in redis.wire("EVAL", script, 0)
    assert redis.run("EXISTS", "k") == 0


def test_errors_are_one_line_without_zero_bytes(redis: Harness) -> None:
    reply = redis.wire("EVAL", r"error({err='ERR a\r\n+OK\r\nb\0c'})", 0)
    assert reply.startswith(b"-ERR a") and reply.count(b"\r\n") == 1 and b"\0" not in reply
    reply = redis.wire("EVAL", r"return {err='a\r\n+OK'}", 0)
    assert reply.count(b"\r\n") == 1
