"""Generate calls of the Lua libraries, and input for their decoders: mostly plausible, often damaged."""

import json
import struct
from random import Random

import msgspec

DESCRIBE = """
local function describe(value, depth)
  if type(value) == 'number' then return string.format('%.17g', value) end
  if type(value) == 'string' then return string.format('%q', value) end
  if type(value) ~= 'table' then return type(value) == 'boolean' and tostring(value) or type(value) end
  if depth > 20 then return '...' end
  local parts = {#value}
  for key, inner in pairs(value) do
    if type(key) == 'table' then return 'ordered by address' end
    parts[#parts + 1] = describe(key, depth + 1) .. '=' .. describe(inner, depth + 1)
  end
  return '{' .. table.concat(parts, ',') .. '}'
end
local function report(body)
  local function collect(...) return {n = select('#', ...), ...} end
  return describe(collect(pcall(body)), 0)
end
"""
"""Lua code for `report(body)`, which returns a string that shows the results or the error of a function exactly."""

_NUMBERS = (
    "0", "1", "2", "3", "-1", "-2", "7", "33", "255", "-129", "65536", "2^31", "-2^31", "2^32+5", "2^53", "2^63",
    "-2^63", "1e19", "0.5", "-2.5", "0.1", "1e-5", "0.0001", "123456.789", "99999999.999999", "1e14", "1e-320", "1e-40",
    "3.4028236e38", "1/0", "-1/0", "0/0", "tonumber('-0')", "1700000000000",
    "'12'", "'0x10'", "' 5 '", "'1e2'", "'-0'", "'1.50'", "'5.'",
)  # fmt: skip
_TEXTS = ("''", "'a'", "'abc abc'", "'a(b(c)d)e'", "'x=1, y=22'", r"'\0\1/\\\"\127\200'", "'aaaB-^]%'", "('z'):rep(40)")
_OTHERS = ("nil", "true", "false", "cjson.null", "type", "string")
_PATTERN_PARTS = (
    *"aab.^$()*+-?[]%c=", "%a", "%d", "%S", "%w+", "%p", "%U", "%z", "(.-)", "(%w*)", "()", "[a-c]", "[^%s,]",
    "[]^]", "[a-]", "[%]]", "%b()", "%baa", "%f[%w]", "%f", "%1", "%2", "%0", "%.", "\\0",
)  # fmt: skip
_REPLACEMENTS = ("'<%0>'", "'%1%2'", "'%%'", "'x%'", "5", "{a = 1, abc = false, x = {}}", "function(a, b) return b end")
_FORMAT_PARTS = (*"bBhHiIlLTfdsxc<>! ", "i3", "I7", "i12", "i0", "c0", "c2", "!4", "!2", "!3", "i33", "z", "c9999999999")
_BIT_FUNCTIONS = ("tobit", "bnot", "band", "bor", "bxor", "lshift", "rshift", "arshift", "rol", "ror", "bswap", "tohex")
_STANDARD_FUNCTIONS = ("unpack", "next", "type", "rawget", "rawset", "setmetatable", "tonumber", "redis.sha1hex")
_CJSON_OPTIONS = (
    "encode_max_depth", "decode_max_depth", "encode_number_precision", "encode_sparse_array", "encode_invalid_numbers",
    "decode_invalid_numbers", "decode_array_with_array_mt", "encode_keep_buffer",
)  # fmt: skip
_JSON_FRAGMENTS = (
    *(bytes([code]) for code in b'{}[]:,"\\ \n\0-+.eE0x'), b"\\u", b"\\ud83d", b"\\udc00", b"\\u00e9", b"nan",
    b"nan(1)", b"-Inf", b"infinity", b"0x1.8p1", b"1e999", b"null", b"tru", b"12345678901234567890", b"[" * 1001,
)  # fmt: skip
_MSGPACK_FRAGMENTS = (*(bytes([code]) for code in range(0xC0, 0xE0)), b"\xff" * 4, b"\x91" * 9000, b"\x81" * 5000, b"\0")


def generate_value(rng: Random, depth: int = 0) -> str:
    """Return the Lua source of a random value."""
    kind = rng.randrange(10 if depth < 3 else 7)
    if kind < 7:
        return rng.choice(_NUMBERS if kind < 4 else _TEXTS if kind < 6 else _OTHERS)
    items = [generate_value(rng, depth + 1) for _ in range(rng.choice([0, 1, 2, 3, 17 if depth else 5]))]
    for _ in range(rng.choice([0, 0, 1, 3])):
        key = rng.choice(
            ["a", "b", "id", "ok", "err", "map", "set", "double", "big_number", "[9]", "[30]", "[2^40]", "[0.5]"]
        )
        items.append(f"{key} = {generate_value(rng, depth + 1)}")
    return "{" + ", ".join(items) + "}"


def _generate_arguments(rng: Random, *choices: tuple[str, ...]) -> str:
    """Return an argument list with one of each of `choices`, but sometimes fewer or of the wrong type."""
    count = len(choices) if rng.random() < 0.7 else rng.randrange(len(choices) + 1)
    return ", ".join(rng.choice(options) if rng.random() < 0.95 else generate_value(rng) for options in choices[:count])


def _join_parts(rng: Random, parts: tuple[str, ...]) -> tuple[str]:
    return ("'" + "".join(rng.choices(parts, k=rng.randrange(6))) + "'",)


def generate_pattern_call(rng: Random) -> str:
    """Return statements that call a function that matches a pattern, and return its results."""
    pattern = _join_parts(rng, _PATTERN_PARTS)
    name = rng.choice(["find", "match", "gsub", "gmatch"])
    if name == "gmatch":
        arguments = _generate_arguments(rng, _TEXTS, pattern)
        return f"local t = {{}} for a, b in string.gmatch({arguments}) do t[#t + 1] = {{a, b}} end return t"
    rest = (
        (_REPLACEMENTS, ("nil", "nil", "1", "0")) if name == "gsub" else (("nil", "1", "3", "-2", "99"), ("nil", "nil", "1"))
    )
    return f"return {{string.{name}({_generate_arguments(rng, _TEXTS, pattern, *rest)})}}"


def generate_library_call(rng: Random) -> str:
    """Return statements that call a library function, and return its results."""
    values = tuple(generate_value(rng) for _ in range(3))
    layout, small = _join_parts(rng, _FORMAT_PARTS), ("nil", "0", "1", "2", "-1", "'2'", "9")
    packed = _generate_arguments(rng, layout, *[_NUMBERS + _TEXTS[:3]] * 5)
    numbers = _generate_arguments(rng, _NUMBERS, _NUMBERS)
    option = f"j.{rng.choice(_CJSON_OPTIONS)}({_generate_arguments(rng, ('true', '3', 'false', repr('null')))})"
    return rng.choice(
        [
            f"return {{bit.{rng.choice(_BIT_FUNCTIONS)}({numbers})}}",
            f"return {{struct.pack({packed})}}",
            f"return {{struct.unpack({layout[0]}, struct.pack({packed}) .. '', {rng.choice(small)})}}",
            f"return {{struct.unpack({layout[0]}, '\\2\\255\\128\\127\\0\\240\\255\\255' .. ('\\201\\3'):rep(20))}}",
            f"return {{struct.size({_generate_arguments(rng, layout)})}}",
            f"local s = cjson.encode({values[0]}) return s, cjson.decode(s), 0",
            f"local j = cjson.new() return {{{option}}}, {{j.encode(j.decode(j.encode({values[0]})))}}",
            f"local s = cmsgpack.pack({_generate_arguments(rng, values, values)}) return s, {{cmsgpack.unpack(s)}}",
            f"return {{cmsgpack.unpack_limit(cmsgpack.pack({', '.join(values)}), {_generate_arguments(rng, small) or 1})}}",
            f"return {{{rng.choice(_STANDARD_FUNCTIONS)}({_generate_arguments(rng, values[:1], small)})}}",
            f"math.randomseed({rng.choice(_NUMBERS)}) return {{math.random({numbers})}}",
            f"local t = {values[0]} return {{table.{rng.choice(['insert', 'remove', 'sort'])}(t, {rng.choice(small)})}}, t",
            f"return {{tostring({rng.choice(_NUMBERS)}), string.rep({_generate_arguments(rng, _TEXTS, small)})}}",
            f"redis.call('set', 'k', {values[0]}) return {{redis.call('get', 'k')}}",
        ]
    )


def _generate_document(rng: Random, depth: int = 0) -> object:
    kind = rng.randrange(9 if depth < 4 else 6)
    if kind < 6:
        any_double = struct.unpack("d", rng.randbytes(8))[0]
        decimal = round(rng.uniform(-1000, 1000), rng.randrange(9))
        text = "".join(rng.choices('ab"\\/\n\0é€😀', k=rng.choice([0, 3, 40])))
        return rng.choice([None, True, False, rng.getrandbits(rng.randrange(1, 64)) - 200, any_double, decimal, text])
    items = [_generate_document(rng, depth + 1) for _ in range(rng.choice([0, 1, 3, 17 if depth == 3 else 4]))]
    return items if kind < 8 else {f"k{rng.randrange(30)}": item for item in items}


def _damage(rng: Random, data: bytes, fragments: tuple[bytes, ...]) -> bytes:
    for _ in range(rng.choice([0, 1, 1, 2, 5])):
        start = rng.randrange(len(data) + 1)
        inserted = rng.choice([b"", rng.randbytes(1), rng.choice(fragments), rng.choice(fragments)])
        data = data[:start] + inserted + data[start + rng.choice([0, 0, 1, 2, len(data)]) :]
    return data


def generate_json(rng: Random) -> bytes:
    text = json.dumps(_generate_document(rng), ensure_ascii=rng.random() < 0.5, indent=rng.choice([None, None, 1]))
    return _damage(rng, text.encode(), _JSON_FRAGMENTS)


def generate_msgpack(rng: Random) -> bytes:
    return _damage(rng, msgspec.msgpack.encode(_generate_document(rng)), _MSGPACK_FRAGMENTS)
