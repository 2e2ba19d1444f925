"""Compare the Lua debugger's whole output with redis-server's, from the first line to the script's reply."""

import re
from contextlib import closing
from textwrap import dedent

import pytest

from tests.support.fakes.debug_client import DebugClient
from tests.support.harness import Harness
from tests.support.oracle.oracle import split_arguments
from tests.support.oracle.replies import RawConnection, ReplyTree, parse_reply
from tests.system.oracle.reference_servers import ReferenceServers

LOOP = r"""
    local a = 1
    for i = 1, 3 do
      a = a + i
    end
    local b = a
    return b"""
NESTED = r"""
    local up = 5
    local function g(a, ...)
      local b = a + up
      redis.breakpoint()
      return b
    end
    local t = {f = function(self, z)
      local r = g(z)
      return r
    end}
    local r = t:f(3)
    return r"""
VALUES = r"""
    local a = {}
    a.a = a
    local b, c = {1,2,nil,4}, {[1.5]=1, [2]='x'}
    local d = {1e20, 1/0, -1/0, 2^53, 1.23456789, 1e-5, -0}
    local e = 'q"\\ \r\n\t\a\b\0\255é'
    local f = {{{{{{{{{{{{1}}}}}}}}}}}}
    local g = {[true]=false, [{}]={{}}}
    local h, i, j = nil, KEYS
    local k, l = cjson.null, coroutine.create(function() end)
    return 1"""

SESSIONS = {
    "steps": (LOOP, "s | n | STEP | Next | step | next"),
    "lists": (LOOP, "s | l | list 1 | l 5 1 | l 0 1 | l 99 | l 6 0 | l -3 | l x | l 2 x | l 2 -1 | l 2 1 7 | w | whole"),
    "breakpoints": (
        LOOP,
        "b | b 3 5 | b | b 99 | b 3 | b x 1x 01 +1 1.5 | c | p | c | b -3 -4 | break | c | b 0 | b | b 5 0 6",
    ),
    "many breakpoints": ("\n" * 70 + "return 1", f"b {' '.join(map(str, range(1, 72)))} | b -64 3 70 | b | a"),
    "variables": (
        NESTED,
        "p | s | s | p up | p nosuch | p a b | c | p | p up | p b | p z | p self | p KEYS | P ARGV | t | p redis",
    ),
    "calls": (NESTED, "b 3 | t | c | t | s | trace | s | T"),
    "values": (VALUES, "b 10 | c | p | p a | p e | m 0 | p i"),
    "lengths": (
        "local s = string.rep('x', 500)\nreturn #s",
        "s | p | p s | m | m 10 | p s | maxlen 100 | p s | m x | p s | m 1 2 | m 0 | r echo xyz",
    ),
    "a length before the first value": ("local s = string.rep('x', 500)\nreturn #s", "m 70 | s | p"),
    "code": (
        LOOP,
        "e 1+1 | e return 5 | e a | e 'x x' | e {1,2} | e redis.call('get','n') | e | e 'local q = 1'"
        " | e KEYS[1] \" .. 'x'\""
        " | e redis.debug(1,'a',nil) | e KEYS[1]='z' | p KEYS | e x=1 | e redis.call('ping') | e 1,2 | e error('x')"
        " | e error(5) | e nil+1 | eval redis.breakpoint()",
    ),
    "commands": (
        LOOP,
        "r set n 1 | r incr n | r get n | r get nosuch | r lpush n 1 | r set | r nosuch | r | r hset h a 1 b 2"
        " | r hgetall h"
        " | r mget n a b c d e f g h | r mget n a b c d e f g h i | r mget n a b c d e f g h i j | r ping"
        " | redis zadd z 1.5 a"
        " | r multi | r eval x 0 | r xadd st 1-1 a b | r xrange st - + | r type n | r set n 1 2 | r geopos g a"
        r" | r EXISTS n n | r echo 'a\r\nb' | r select 1 | r get n | r lrange nosuch 0 -1",
    ),
    "commands of a line": (
        r"""
        redis.call('set','a',1) redis.call('set','b',1.5)
        redis.pcall('set','a',{})
        redis.pcall('set')
        redis.pcall()
        redis.pcall('multi')
        redis.pcall('lpush','a',1)
        redis.call('set','x\r\ny','a')
        redis.breakpoint()
        redis.call('get','a')
        return redis.call('incr','a','b')""",
        "s | s | s | s | s | s | s | c | s",
    ),
    "commands in RESP3": (
        """
        redis.setresp(3)
        redis.call('hset','h','a','1') redis.call('zadd','z',1.5,'a') redis.call('sadd','s','m')
        return 1""",
        "s | s | r hgetall h | r get no | r zscore z a | r smembers s | r geopos g a | r zrange z 0 -1 withscores",
    ),
    "redis.debug": (
        r"""
        redis.debug()
        redis.debug({}, nil, 'a\r\nb')
        redis.debug(string.rep('x', 400))
        local x = redis.breakpoint()
        if x then return 'stopped' end""",
        "s | s",
    ),
    "coroutines": (
        """
        local co = coroutine.wrap(function(x)
          local y = x
          coroutine.yield(y)
          return 2
        end)
        co(1)
        return co()""",
        "s | s | s | s | t | p | p co | s | s",
    ),
    "other code": (
        r"""
        local f = loadstring('local z = 1 return z')
        local g = loadstring('local z = 1\nreturn z', '@user_script')
        f()
        g()
        return 1""",
        "b 3 | c | s | s | t | s | s",
    ),
    "an error": ("local a = 1\nerror('x')", "s | s"),
    "an error of a command": ("local a = 1\nreturn redis.call('incr', 'k', 'x')", "s | s"),
    "an abort": (LOOP, "s | a"),
    "an abort that is caught": ("local a = {pcall(function()\n local b = 1\n return b\nend)}\nreturn a[2]", "s | s | ABORT"),
    "no Lua": ("return x x", ""),
    "no text": ("", "w | s"),
    "a first line": ("#!lua flags=no-writes\nredis.call('set','a',1)\nreturn 1", "w | s"),
    "a bad first line": ("#!lua x=y\nreturn 1", ""),
    "other line endings": ("local a = 1\r\n\r\nreturn a\r\n\r\n", "w | s"),
    "unknown command": (LOOP, "quit | x y z"),
}
"""A script and the debugger commands to send. After the last command, the script is run to its end."""

_ADDRESS = re.compile(rb"0x[0-9a-f]+")
_END = ReplyTree("+", b"<endsession>")


def run_real_session(port: int, request: list[bytes], commands: list[list[bytes]]) -> list[ReplyTree]:
    """Debug the script in `request` on redis-server, sending `commands`, and return all replies."""
    with closing(RawConnection(port)) as connection:
        assert connection.call(b"SCRIPT", b"DEBUG", b"YES").value == b"OK"
        replies = [connection.call(*request)]
        while replies[-1].value[-1:] != [_END]:
            replies.append(connection.call(*commands.pop(0)))
        return [*replies, connection.read()]


def parse_replies(data: bytes) -> list[ReplyTree]:
    """Parse `data` into the replies it contains."""
    replies, offset = [], 0
    while offset < len(data):
        parsed = parse_reply(data, offset)
        assert parsed is not None
        replies.append(parsed[0])
        offset = parsed[1]
    return replies


def mask_addresses(replies: list[ReplyTree]) -> list[object]:
    """Remove function addresses from the replies, since they differ between processes."""
    return [
        mask_addresses(reply.value) if reply.kind == "*" else (reply.kind, reply.value and _ADDRESS.sub(b"", reply.value))
        for reply in replies
    ]


@pytest.mark.parametrize("name", SESSIONS)
@pytest.mark.parametrize("kind", ["redis", "redis8"])
def test_debugger_output_matches(servers: ReferenceServers, kind: str, name: str) -> None:
    script, dialogue = SESSIONS[name]
    request = [b"EVAL", dedent(script).removeprefix("\n").encode(), b"2", b"k1", b"k2", b"v"]
    commands = [*map(split_arguments, dialogue.split(" | ") if dialogue else ()), *[[b"c"]] * 20]
    ours = DebugClient(Harness()).run_session(commands, *request)
    assert mask_addresses(parse_replies(ours)) == mask_addresses(
        run_real_session(servers.get_server(kind).port, request, commands)
    )
