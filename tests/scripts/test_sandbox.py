"""What a script must not have: each way out is tried, on a node in this process, and has to be refused clearly."""

from __future__ import annotations

from typing import Any

import hiredis
import pytest

from tests.commands.harness import Harness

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
def redis() -> Harness:
    return Harness()


@pytest.mark.parametrize("name", FORBIDDEN_GLOBALS)
def test_what_leads_out_is_not_there(redis: Harness, name: str) -> None:
    assert f"nonexistent global variable '{name}'" in redis.error("EVAL", f"return {name}", 0)
    assert redis.run("EVAL", f"return rawget(_G, '{name}')", 0) is None


def test_the_operating_system_tells_the_time_and_nothing_else(redis: Harness) -> None:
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
        "next(string)",
        "loadstring('x = 1')()",
        "coroutine.wrap(function() x = 1 end)()",
    ],
)
def test_nothing_that_others_use_can_be_changed(redis: Harness, script: str) -> None:
    look = "return {rawget(_G, 'x') or 0, string.rep('a', 3), cjson.encode({1}), #redis, #_G, type(redis.call)}"
    before = redis.run("EVAL", look, 0)
    redis.error("EVAL", script, 0)
    assert redis.run("EVAL", look, 0) == before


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


def test_no_value_that_can_be_reached_is_an_object_of_python(redis: Harness) -> None:
    """Each function is a function and has no fields; what else there is are tables, texts and numbers."""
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


def test_errors_of_functions_are_texts_and_tables(redis: Harness) -> None:
    """Whatever a function is called with, what `pcall` and `xpcall` give is nothing that leads anywhere."""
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


def test_an_exception_of_python_does_not_reach_a_script(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    """A mistake of ours in a command is an error as any other."""

    def broken(ctx: object, args: object) -> None:
        raise RuntimeError("secret")

    command = redis.node.commands.by_name[b"get"]
    monkeypatch.setattr(command, "handler", broken)
    for call in ("pcall(redis.call, 'get', 'k')", "true, redis.pcall('get', 'k').err"):
        told = redis.run("EVAL", f"local ok, problem = {call} return type(problem) .. problem", 0)
        assert told == b"stringERR internal error, see the log of this node"


def test_scripts_leave_nothing_behind(redis: Harness) -> None:
    redis.run("EVAL", "KEYS.x = 1 ARGV.x = 1 table.insert(KEYS, 'z') return 1", 1, "k")
    assert redis.run("EVAL", "return tostring(KEYS.x) .. tostring(ARGV.x) .. #KEYS", 0) == b"nilnil0"


def test_the_collector_can_not_be_stopped(redis: Harness) -> None:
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


def test_a_script_that_holds_too_much_can_call_nothing(redis: Harness) -> None:
    script = "local s = string.rep('x', 2^29) .. 'x' return {pcall(redis.call, 'set', 'k', 'v')}"
    assert b"not enough memory" in redis.wire("EVAL", script, 0)
    assert redis.run("EXISTS", "k") == 0


def test_errors_are_one_line_without_zero_bytes(redis: Harness) -> None:
    told = redis.wire("EVAL", r"error({err='ERR a\r\n+OK\r\nb\0c'})", 0)
    assert told.startswith(b"-ERR a") and told.count(b"\r\n") == 1 and b"\0" not in told
    told = redis.wire("EVAL", r"return {err='a\r\n+OK'}", 0)
    assert told.count(b"\r\n") == 1
