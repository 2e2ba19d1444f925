"""Compare Lua scripting with the real servers: conversions between Lua and RESP, errors with line numbers, and the API.

Valkey's errors omit the script's name and use its own product name. Both are normalized before comparing.
"""

import random

import pytest

from tests.support.oracle.oracle import EXAMPLES, SEED, Oracle
from tests.system.oracle.script_replies import check_script_reply

SCRIPTS = {
    "values": r"""
        return
        return nil
        return true
        return false
        return 3.99
        return -3.99
        return {1e20, 0/0, 1/0, -1/0, 2^53, 2^62}
        return {1, 2, nil, 4}
        return {1.9, -1.9, 5.5, 'x', true, false, {}}
        return {{1, {2, {3}}}, 'x'}
        return 1, 2
        return 'with \0 and \r\n and \255'
        return {ok='fine'}
        return {ok='a\r\nb'}
        return {ok=5}
        return {err='My Err', x=1}
        return {err='x'}
        return {err={}}
        return {err=5}
        return {1, err='x'}
        return {ok='a', err='ERR b'}
        return {double=3.5}
        return {double='5'}
        return {double=-1/0}
        return {map={a=1}}
        return {map=5}
        return {set={a=true}}
        return {big_number='12345678901234567890'}
        return {verbatim_string={string='abc', format='txt'}}
        return {verbatim_string={string='abc', format='tx'}}
        return setmetatable({}, {__index=function() return 1 end})
        return print_nothing == nil
        return cjson.null
        return function() end
        return redis
    """,
    "protocols": """
        redis.setresp(3) return true
        redis.setresp(3) return false
        redis.setresp(3) return {true, false, 1}
        redis.setresp(3) redis.call('hset', 'h', 'a', '1') return redis.call('hgetall', 'h')
        redis.setresp(3) return redis.call('hgetall', 'h').map.a
        redis.setresp(3) redis.call('zadd', 'z', 1.5, 'a') return redis.call('zscore', 'z', 'a').double * 2
        redis.setresp(3) return type(redis.call('get', 'nokey'))
        redis.setresp(3) redis.call('sadd', 's', 'a') return redis.call('smembers', 's')
        redis.setresp(3) return redis.call('smembers', 's').set.a
        redis.setresp(3) return redis.call('zrange', 'z', 0, -1, 'withscores')
        return redis.call('zrange', 'z', 0, -1, 'withscores')
        return redis.call('hgetall', 'h')
        return type(redis.call('get', 'nokey'))
        return redis.call('mget', 'nokey', 'nokey')
        return redis.setresp(4)
        return redis.setresp()
    """,
    "calls": """
        return redis.call('set', KEYS[1], ARGV[1])
        return redis.call('get', KEYS[1])
        return redis.call('GET', KEYS[1]) .. #ARGV .. #KEYS
        return redis.call('set', 'x', 3) and redis.call('get', 'x')
        return redis.call('set', 'x', 1e15) and redis.call('get', 'x')
        return redis.call('set', 'x', 1e20) and redis.call('get', 'x')
        return redis.call('set', 'x', 1/0) and redis.call('get', 'x')
        return redis.call('ping')
        return redis.call('ping').ok
        return redis.call('echo', 'x')
        return redis.call('select', 3)
        return redis.call('exists', 'x')
        return redis.call('type', 'x')
        return redis.call('rpush', 'l', 1, 2, 3) + redis.call('llen', 'l')
        return redis.call('lrange', 'l', 0, -1)
        return redis.call('lpush', 'x', 1)
        return redis.pcall('lpush', 'x', 1)
        return redis.pcall('lpush', 'x', 1).err
        return {pcall(redis.call, 'lpush', 'x', 1)}
        return {pcall(error, {err='x'})}
        return {pcall(error, {x='x'})}
        return {pcall(function() error('x') end)}
        return {xpcall(function() error('x') end, function(e) return 'H' .. e end)}
        return {xpcall(function() redis.call('lpush', 'x', 1) end, function(e) return type(e) .. e.err end)}
        return redis.call('incr', 'l')
        local t = {} for i = 1, 7997 do t[i] = i end return redis.call('rpush', 'long', unpack(t))
        return redis.call('xadd', 'st', '1-1', 'a', 'b') and redis.call('xrange', 'st', '-', '+')
    """,
    "errors": r"""
        return x x
        error('x')
        error('a\nb')
        error('a\0b')
        error(5)
        error()
        error({err='x'})
        error({err='ERR x'})
        return foo
        return foo.bar
        foo = 1
        string = nil
        _G.foo = 1
        string.x = 1
        KEYS = {1}
        getmetatable('').__index = 1
        setmetatable(_G, {})
        setmetatable(redis, {})
        rawset(redis, 'x', 1)
        return nil + 1
        local a = nil; return a.b
        return ('x'):bad()
        return string.rep('x')
        return setmetatable(1, 2)
        return setmetatable({}, 2)
        return setmetatable({})
        return rawset(1, 2, 3)
        local p = pairs(nil)
        return ipairs()
        return table.insert(nil, 1)
        return math.random(0)
        return math.random(5, 1)
        return math.random(1, 2, 3)
        return select('#', unpack({}, 1, 8000))
        return {coroutine.resume(coroutine.create(function() error('x') end))}
        return {loadstring('x x')}
        return loadstring('return 5')()
        return loadstring(string.dump(function() end))
    """,
    "the rest of the api": r"""
        return redis.status_reply('x')
        return redis.status_reply(1)
        return redis.error_reply('x')
        return redis.error_reply('-x')
        return redis.error_reply('My Error')
        return redis.error_reply('a\nb c')
        return redis.error_reply('')
        return redis.error_reply()
        return redis.error_reply(1, 2)
        return redis.sha1hex('a')
        return redis.sha1hex(1)
        return redis.sha1hex()
        return redis.log(redis.LOG_WARNING, 'a', 1, 'b')
        return redis.log('a', 'x')
        return redis.set_repl(redis.REPL_ALL)
        return redis.set_repl(9)
        return redis.set_repl('9')
        return {redis.log('1', 'a'), redis.log(-0.5, 'a'), redis.set_repl('3'), redis.set_repl(3.5), redis.setresp('3')}
        return redis.replicate_commands()
        return redis.breakpoint()
        return redis.debug('x')
        return redis.acl_check_cmd('get', 'x')
        return {redis.REPL_ALL, redis.REPL_AOF, redis.REPL_NONE, redis.REPL_REPLICA, redis.REPL_SLAVE}
        return {redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING}
        math.randomseed(5) return {math.random(1, 1000000), math.random(1000000), tostring(math.random())}
        math.randomseed(-5) return {math.random(1, 1000000), math.random(-7, 1000000)}
        math.randomseed('7') return {math.random('10'), math.random('5', '10')}
        return type(next(redis))
        return [[a[[b]] --[[ c [[ d ]]
        return loadstring('return [[a[[b]]')()
        return #redis
        return type(redis) .. type(getmetatable(_G)) .. type(getmetatable('').__index)
        return rawget(_G, 'nope') == nil and rawget(string, 'rep') ~= nil
    """,
    "cjson": r"""
        return cjson.encode({1, 2.5, 'x', true, false, cjson.null, {}, {a={}}})
        return cjson.encode({1e15, 1e14, 123456789012345, 0.1, -0.5, 1e300, 3})
        return cjson.encode('\0\1\b\t\n\f\r"\\/\127\128é')
        return cjson.encode({[1]=1, [3]=3})
        return cjson.encode({[1]=1, [30]=3})
        return cjson.encode({[0]=1})
        return cjson.encode({[1700000000000]=1}) .. cjson.encode({[3000000000]=1})
        return cjson.encode({[1.5]=1})
        return cjson.encode({[true]=1})
        return cjson.encode(function() end)
        return cjson.encode({a=function() end})
        return cjson.encode(1/0)
        return cjson.encode(0/0)
        return cjson.encode(nil)
        return cjson.encode()
        return cjson.encode(1, 2)
        local t = {} for i = 1, 1001 do t = {t} end return cjson.encode(t)
        local t = {} for i = 1, 999 do t = {t} end return #cjson.encode(t)
        return cjson.decode('[1, 2.5, "x", true, false, null, {}, [], {"a": {"b": [1]}}]')
        return cjson.decode('{"a": [1, {"b": 2}]}').a[2].b
        return cjson.decode(' \t\r\n[ 1 , 2 ] ')
        return cjson.decode('"\\u0041\\u00e9\\u20ac\\ud83d\\ude00\\n\\/"')
        return cjson.decode('"\\ud83d"')
        return cjson.decode('"\\ude00"')
        return cjson.decode('"\\x"')
        return cjson.decode('"abc')
        return cjson.decode('"\\u12"')
        return cjson.decode('')
        return cjson.decode('{')
        return cjson.decode('[1')
        return cjson.decode('[1,')
        return cjson.decode('[1,]')
        return cjson.decode('{"a"}')
        return cjson.decode('{"a":}')
        return cjson.decode('{"a":1,}')
        return cjson.decode('{"a":1 "b"}')
        return cjson.decode('{1:1}')
        return cjson.decode('[1] x')
        return cjson.decode('nul')
        return cjson.decode('[tru]')
        return cjson.decode('-')
        return cjson.decode('+1')
        return cjson.decode('0x10')
        return cjson.decode('[010, 1e5, 1E-2, -0.5, -1]')
        return tostring(cjson.decode('1e5')) .. tostring(cjson.decode('1.25E2'))
        return tostring(cjson.decode('Infinity')) .. tostring(cjson.decode('-inf'))
        return cjson.decode('.5')
        return cjson.decode('1.')
        return cjson.decode('a\0b')
        return cjson.decode(string.rep('[', 1001) .. string.rep(']', 1001))
        return #cjson.decode(string.rep('[', 1000) .. string.rep(']', 1000))
        return cjson.decode(12)
        return cjson.decode({})
        return cjson.decode()
        return {cjson.encode_max_depth(), cjson.decode_max_depth(), cjson.encode_number_precision()}
        return {cjson.encode_sparse_array()}
        return {cjson.encode_keep_buffer(), cjson.encode_invalid_numbers(), cjson.decode_invalid_numbers()}
        local j = cjson.new() j.encode_sparse_array(true) return j.encode({[1]=1, [30]=3})
        local j = cjson.new() j.encode_sparse_array(false, 0) return j.encode({[1]=1, [15]=3})
        local j = cjson.new() j.encode_max_depth(2) return {j.encode({{}}), pcall(j.encode, {{{}}})}
        local j = cjson.new() j.decode_max_depth(2) return {pcall(j.decode, '[[[]]]')}
        local j = cjson.new() j.encode_number_precision(3) return j.encode({3.14159, 12345})
        local j = cjson.new() j.encode_invalid_numbers('null') return j.encode({0/0, 1/0})
        local j = cjson.new() j.encode_invalid_numbers(true) return j.encode({1/0, -1/0})
        local j = cjson.new() j.decode_invalid_numbers(false) return {pcall(j.decode, '[0x10]')}
        local j = cjson.new() j.decode_invalid_numbers(false) return {pcall(j.decode, '[01]')}
        local j = cjson.new() local x = j.encode_number_precision(20)
        local j = cjson.new() local x = j.encode_max_depth(0)
        return cjson.encode(cjson.decode('[null, 1]')) .. tostring(cjson.decode('null') == cjson.null)
        return type(cjson.null) .. cjson._NAME .. cjson._VERSION
    """,
    "cmsgpack": r"""
        return cmsgpack.pack(0, 127, 128, 255, 256, 65535, 65536, 4294967295, 4294967296, 2^53)
        return cmsgpack.pack(-1, -32, -33, -128, -129, -32768, -32769, -2147483648, -2147483649, -2^53)
        return cmsgpack.pack(1.5, 0.1, 1e300, -0.5, 1e19, 2^63, -2^63, 1/0)
        return cmsgpack.pack(true, false, nil, 'x', string.rep('x', 31), string.rep('x', 32), string.rep('x', 256))
        return cmsgpack.pack({}, {1, 2, 3}, {a=1}, {[1]=1, [3]=3}, {[0]=1}, {{{}}})
        local t = {} for i = 1, 16 do t[i] = i end return cmsgpack.pack(t)
        local t = {} for i = 1, 20 do t = {t} end return cmsgpack.pack(t)
        return cmsgpack.pack(string.rep('x', 70000))
        return cmsgpack.pack()
        return cmsgpack.pack(function() end)
        return {cmsgpack.unpack(cmsgpack.pack(1, -1, 128, 70000, -70000, 2^40, -2^40, 1.5, 0.1, 'x', nil, {1, {2}}))}
        return cmsgpack.unpack(cmsgpack.pack({a={b=5}})).a.b
        local x = cmsgpack.unpack('\200')
        local x = cmsgpack.unpack('\193')
        local x = cmsgpack.unpack('\204')
        local x = cmsgpack.unpack('\147\1')
        return cmsgpack.unpack('')
        return {cmsgpack.unpack('\1\2\3')}
        return {cmsgpack.unpack_one('\1\2\3')}
        return {cmsgpack.unpack_one('\1\2\3', 2)}
        return {cmsgpack.unpack_one('\1\2\3', 3)}
        return {cmsgpack.unpack_one('\1\2\3', 4)}
        return {cmsgpack.unpack_one('\1\2\3', -1)}
        return {cmsgpack.unpack_limit('\1\2\3', 2)}
        return {cmsgpack.unpack_limit('\1\2\3', 2, 1)}
        return {cmsgpack.unpack_limit('\1\2\3', 0, 1)}
        return {cmsgpack.unpack_limit('\1\2\3', -1, 1)}
        local x = cmsgpack.unpack({})
        return cmsgpack.unpack(redis.call('get', 'none'))
        local x = cmsgpack.unpack()
        return cmsgpack._NAME
    """,
    "struct": r"""
        return struct.pack('bBhHiIlLT', -1, 255, -2, 65535, -3, 4294967295, -4, 5, 6)
        return struct.pack('>bBhHiIlLT', -1, 255, -2, 65535, -3, 4294967295, -4, 5, 6)
        return struct.pack('>i3I5i8I16', -3, 1099511627775, -4, 5)
        return struct.pack('fd>fd', 1.5, 0.1, 1.5, 0.1)
        return struct.pack('!b i h l', 1, 2, 3, 4)
        return struct.pack('!4 b l', 1, 2)
        return struct.pack('bxxb', 1, 2)
        return struct.pack('sc2c0', 'abc', 'def', 'ghi')
        return struct.pack('c5', 'abc')
        return struct.pack('z', 1)
        return struct.pack('i33', 1)
        return struct.pack('!3', 1)
        return struct.pack('i')
        return struct.pack('i', 'x')
        return struct.pack('s', {})
        return struct.pack('b', 300)
        return struct.pack()
        return {struct.unpack('bBhHiIlL', struct.pack('bBhHiIlL', -1, 255, -2, 65535, -3, 4294967295, -4, 5))}
        return {struct.unpack('>i3sbc0', struct.pack('>i3sbc0', -3, 'abc', 2, 'xy'))}
        return {struct.unpack('!bi', struct.pack('!bi', 1, 2))}
        return {struct.unpack('h', 'abcd', 3)}
        return {struct.unpack('h', 'abcd', 4)}
        return {struct.unpack('h', 'abcd', 0)}
        return {struct.unpack('s', 'abcd')}
        return {struct.unpack('c0', 'abcd')}
        return {struct.unpack('i', 'abc')}
        return tostring((struct.unpack('d', struct.pack('d', 0.1)))) .. tostring((struct.unpack('f', struct.pack('f', 0.1))))
        return {struct.size('i'), struct.size('!bi'), struct.size('>i3hd'), struct.size('c5x')}
        return struct.size('s')
        return struct.size('c0')
    """,
    "bit": r"""
        return {bit.band(255, 15), bit.bor(1, 2, 4), bit.bxor(7, 2), bit.bnot(0), bit.band(-1, 2^31), bit.bor(2^31)}
        return {bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-256, 4), bit.rol(0x1234567, 12), bit.ror(0x123456, 9)}
        return {bit.lshift(1, 32), bit.lshift(1, 33), bit.lshift(1, -1), bit.ror(5, 0), bit.rol(5, 32), bit.bswap(0x12345)}
        return {bit.tobit(2^32), bit.tobit(2^31), bit.tobit(-2^31 - 1), bit.tobit(1.5), bit.tobit(2.5), bit.tobit(-0.6)}
        return {bit.tohex(255), bit.tohex(255, 4), bit.tohex(-1, -4), bit.tohex(255, 1), bit.tohex(1, 0), bit.tohex(1, 20)}
        return bit.band()
        return bit.band(1, 'x')
        return bit.band('3', '1')
        return bit.tobit({})
        return bit.tobit()
    """,
    "the first line": r"""
        #!lua\nreturn 1
        #!lua\n\nerror('x')
        #!lua flags=no-writes\nreturn redis.call('get', 'nokey')
        #!lua flags=no-writes\nreturn redis.call('set', 'x', 1)
        #!lua flags=no-writes,allow-stale,allow-oom,no-cluster,allow-cross-slot-keys\nreturn 1
        #!lua flags=nope\nreturn 1
        #!lua flags=\nreturn 1
        #!lua flags=no-writes,\nreturn 1
        #!lua name=x\nreturn 1
        #!lua foo\nreturn 1
        #!lua
        #!lua  flags="no-writes"\nreturn 1
    """,
}


@pytest.mark.parametrize("table", SCRIPTS)
def test_script_replies_match(oracle: Oracle, table: str) -> None:
    for line in SCRIPTS[table].splitlines():
        script = line.strip()
        if script:
            check_script_reply(
                oracle, "EVAL", script.replace("\\n", "\n", 2) if script.startswith("#!") else script, 1, "k", "v", "w"
            )
    oracle.check_same_state()


def test_script_subcommands_match(oracle: Oracle) -> None:
    for args in (
        ["LOAD", "return 1"],
        ["LOAD", "x x"],
        ["EXISTS"],
        ["EXISTS", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "E0E1F9FABFC9D4800C877A703B823AC0578FF8DB", "x"],
        ["KILL"],
        ["FLUSH", "x"],
        ["FLUSH", "ASYNC"],
        ["EXISTS", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"],
        ["FLUSH", "SYNC", "x"],
        ["nope"],
    ):
        check_script_reply(oracle, "SCRIPT", *args)


@pytest.mark.parametrize("keys", ["a", "-1", "3", "1.5", "", "9999999999999999999999"])
def test_invalid_numkeys_gives_the_same_error(oracle: Oracle, keys: str) -> None:
    check_script_reply(oracle, "EVAL", "return 1", keys, "a")


def test_eval_ro_replies_match(oracle: Oracle) -> None:
    check_script_reply(oracle, "EVAL_RO", "return redis.call('set', 'x', 1)", 0)
    check_script_reply(oracle, "EVAL_RO", "return redis.call('get', 'x')", 0)
    check_script_reply(oracle, "EVAL_RO", "#!lua\nreturn 1", 0)
    check_script_reply(oracle, "EVAL_RO", "#!lua flags=no-writes\nreturn 1", 0)


def generate_lua_value(rng: random.Random, depth: int = 0) -> str:
    """Return the Lua source of a random value."""
    kind = rng.randrange(10 if depth < 3 else 6)
    if kind < 2:
        return str(rng.choice([0, 1, -1, 1.5, -2.7, 1e15, 2**31, -(2**63), 123456789012]))
    if kind < 4:
        return rng.choice(["''", "'x'", "'12'", r"'\r\n'", "'" + "y" * 70 + "'"])
    if kind < 6:
        return rng.choice(["true", "false", "nil", "1/0"])
    items = [generate_lua_value(rng, depth + 1) for _ in range(rng.randrange(4))]
    if kind == 9:
        items.append(
            rng.choice(["double=%s", "ok=%s", "err=%s", "map={a=%s}", "set={a=%s}", "x=%s"]) % generate_lua_value(rng, 9)
        )
    return "{" + ", ".join(items) + "}"


def test_random_lua_values_convert_to_the_same_replies(oracle: Oracle) -> None:
    rng = random.Random(f"scripts {SEED}")
    for _ in range(EXAMPLES * 5):
        script = f"{rng.choice(['', 'redis.setresp(3) '])}return {generate_lua_value(rng)}"
        if oracle.kind == "valkey" or f"double={-(2**63)}" not in script:  # 7.0 writes a double with 17 digits.
            check_script_reply(oracle, "EVAL", script, 0)
