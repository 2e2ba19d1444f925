"""The Lua of the differential test: scripts that run other requests, and that decode valid and corrupt data."""

import hashlib
from random import Random

from tests.support.engines.random_documents import generate_json, generate_msgpack
from tests.support.engines.request_templates import GENERATORS, Args

_HELPERS = """
local function describe(value, depth)
    if type(value) == 'number' then return value == value and string.format('%.17g', value) or 'nan' end
    if type(value) == 'userdata' then return 'null' end
    if type(value) ~= 'table' then return type(value) .. ' ' .. tostring(value) end
    if (depth or 0) > 8 then return 'deep' end
    local parts = {}
    for key, item in pairs(value) do
        parts[#parts + 1] = describe(key, (depth or 0) + 1) .. '=' .. describe(item, (depth or 0) + 1)
    end
    table.sort(parts)
    return '{' .. table.concat(parts, ',') .. '}'
end
local function run_all(args, call)
    local replies, at = {}, 1
    for _ = 1, #args do
        if at > #args then break end
        local count = tonumber(args[at])
        replies[#replies + 1] = call(unpack(args, at + 1, at + count))
        at = at + count + 1
    end
    return replies
end
"""
"""`describe` shows a value with its types. `run_all` runs the requests in `args`, each of which follows its length."""

_RUNNERS = (
    "return run_all(ARGV, redis.call)",
    "return run_all(ARGV, redis.pcall)",
    "return run_all(ARGV, redis.pcall)[1]",
    "return describe(run_all(ARGV, redis.pcall))",
    "redis.setresp(3) return describe(run_all(ARGV, redis.pcall))",
    "redis.setresp(3) return run_all(ARGV, redis.pcall)[1]",
    "return describe(run_all(ARGV, function(...) return {pcall(redis.call, ...)} end))",
    "run_all(ARGV, redis.pcall) error('after the calls')",
    "return cmsgpack.unpack(cmsgpack.pack(run_all(ARGV, redis.pcall)))",
    "return run_all(ARGV, function(...) return coroutine.wrap(function(...) return redis.pcall(...) end)(...) end)",
    """return run_all(ARGV, function(...)
        local args = {...}
        for at = 3, #args do
            if #args[at] < 19 and string.find(args[at], '^%-?[0-9.]+$') then args[at] = tonumber(args[at]) or args[at] end
        end
        return redis.pcall(unpack(args))
    end)""",
)
_DECODERS = {
    "json": "local value = cjson.decode(ARGV[1]) return {describe(value), describe(cjson.decode(cjson.encode(value)))}",
    "msgpack": "local values = {cmsgpack.unpack(ARGV[1])} return {describe(values), #cmsgpack.pack(unpack(values))}",
    "msgpack_limit": "return describe({cmsgpack.unpack_limit(ARGV[1], 2, tonumber(ARGV[2]))})",
    "struct": "local all = {struct.unpack(ARGV[1], ARGV[2])} return {describe(all), struct.pack(ARGV[1], unpack(all))}",
    "bit": "return describe(bit[ARGV[1]](tonumber(ARGV[2]), tonumber(ARGV[3])))",
}
_BODIES = (*_RUNNERS, *_DECODERS.values())
_SCRIPTS = [(_HELPERS + body).encode() for body in _BODIES]
_SHAS = [hashlib.sha1(script).hexdigest().encode() for script in _SCRIPTS]
_SHEBANGS = (b"", b"", b"#!lua\n", b"#!lua flags=no-writes\n", b"#!lua flags=allow-oom,allow-cross-slot-keys\n")
_LIBRARY = "\n".join(
    [
        f"#!lua name=generated{_HELPERS}",
        *[f"local function f{number}(KEYS, ARGV) {body} end" for number, body in enumerate(_BODIES)],
        *[f"redis.register_function('f{number}', f{number})" for number in range(len(_BODIES))],
        *[
            f"redis.register_function{{function_name='ro{number}', callback=f{number}, flags={{'no-writes'}}}}"
            for number in range(len(_BODIES))
        ],
    ]
)
LOAD_REQUESTS = [[b"FUNCTION", b"LOAD", _LIBRARY.encode()], *[[b"SCRIPT", b"LOAD", script] for script in _SCRIPTS]]
"""These make every script available to EVALSHA and FCALL."""

_BIT_FUNCTIONS = b"tobit tohex bnot band bor bxor lshift rshift arshift rol ror bswap".split()
_STRUCT_OPTIONS = b"< > ! !4 b B h H i I i3 I7 l L T f d s c0 c3 x i0 I99 q".split()


def _invoke(random: Random, number: int, keys: Args, args: Args) -> Args:
    """Return a request that runs body `number` in one of the ways in which Lua can be run."""
    if random.random() < 0.2:
        start = [b"EVAL_RO" if random.random() < 0.2 else b"EVAL", random.choice(_SHEBANGS) + _SCRIPTS[number]]
    else:
        starts = [[b"EVALSHA", _SHAS[number]], [b"FCALL", b"f%d" % number]] * 4
        start = random.choice([*starts, [b"EVALSHA_RO", _SHAS[number]], [b"FCALL_RO", b"ro%d" % number]])
    return [*start, b"%d" % len(keys), *keys, *args]


def wrap_in_script(random: Random, keys: Args, requests: list[Args]) -> Args:
    """Return a request for a script that declares `keys` and runs `requests`."""
    args = [arg for request in requests for arg in (b"%d" % len(request), *request)]
    return _invoke(random, random.randrange(len(_RUNNERS)), keys, args)


def generate_decoder_request(random: Random) -> Args:
    """Return a request for a script that passes generated input to cjson, cmsgpack, struct or bit."""
    name = random.choice([*_DECODERS, "json", "json", "msgpack"])
    if name == "json":
        args = [generate_json(random)]
    elif name == "struct":
        args = [b"".join(random.choices(_STRUCT_OPTIONS, k=random.randint(1, 5))), random.randbytes(random.randrange(40))]
    elif name == "bit":
        args = [random.choice(_BIT_FUNCTIONS), *GENERATORS["int"](random), *GENERATORS["rank"](random)]
    else:
        args = [generate_msgpack(random), *GENERATORS["count"](random)]
    return _invoke(random, _BODIES.index(_DECODERS[name]), [], args)
