"""Rewrites the source of a script before Lua compiles it, to make up for differences between lupa's Lua and Redis's.

No rewrite changes a line number or the meaning of valid code, and the time is linear in the length of the source.
"""

import re

_STRINGS_AND_COMMENTS = rb"""
    (?P<long>(?:--)?\[(?P<level>=*+)\[.*?(?:\](?P=level)\]|\Z)) | --[^\r\n]*+
    | '(?:\\.|[^'\\])*+'? | "(?:\\.|[^"\\])*+"?
"""
_COMMENTS = re.compile(_STRINGS_AND_COMMENTS, re.DOTALL | re.VERBOSE)
_BLOCKS = re.compile(_STRINGS_AND_COMMENTS + rb"| \b(?:function|do|if|end)\b | \)", re.DOTALL | re.VERBOSE)
_RETURNS = re.compile(
    _STRINGS_AND_COMMENTS
    + rb"""| [()] | \breturn(?=\s++(?:
        (?P<single>(?:redis|server|bit)\s*+\.\s*+\w++ | cjson\s*+\.\s*+(?:en|de)code | cmsgpack\s*+\.\s*+pack
            | struct\s*+\.\s*+(?:pack|size) | math\s*+\.\s*+random | string\s*+\.\s*+(?:rep|format)
            | setmetatable | rawset | rawget | tonumber)
        | (?P<multiple>(?:cjson|cmsgpack|struct|table)\s*+\.\s*+\w++ | string\s*+\.\s*+(?:find|g?match|gsub)
            | math\s*+\.\s*+randomseed | unpack)
    )\s*+\()""",
    re.DOTALL | re.VERBOSE,
)
_NAMED_PARAMETERS_MAX = 3


def prepare_source(text: bytes, keep_callers: bool = False) -> bytes:
    """Rewrite the Lua source `text` to avoid the embedded Lua's problems with nested `[[` and with vararg functions.

    With `keep_callers`, tail calls of `redis.call` and the like are rewritten too, so that errors keep their line numbers.
    This is needed if those functions are implemented in Lua.
    """
    if text.count(b"[[") > 1:
        text = _COMMENTS.sub(_allow_nested_brackets, text)
    if b"..." in text:
        text = _split_vararg_functions(text)
    return _disable_tail_calls(text) if keep_callers else text


def _allow_nested_brackets(match: re.Match[bytes]) -> bytes:
    """Give a long string or comment that contains "[[", which lupa's Lua rejects, delimiters of a higher level."""
    token = match[0]
    prefix, _, content = token.partition(b"[[")
    if match["level"] != b"" or b"[[" not in content or not content.endswith(b"]]"):
        return token
    level = b"=" * (1 + max(map(len, re.findall(rb"=*+", content))))
    return b"%b[%b[%b]%b]" % (prefix, level, content[:-2], level)


def _split_vararg_functions(text: bytes) -> bytes:
    """Rewrite each function with `...` and many named parameters as two functions without named parameters.

    When Lua 5.1 calls such a function with few arguments, it writes beyond its stack (CVE-2014-5461). The spare slots at the
    end of the stack cover only `_NAMED_PARAMETERS_MAX` parameters.
    """
    parts: list[bytes] = []
    copied, header_start = 0, None
    closers: list[bytes] = []  # For each open block: what to insert after its `end`.
    for match in _BLOCKS.finditer(text):
        token, replacement, start = match[0], b"", match.start()
        if token in (b"function", b"do", b"if"):
            closers.append(b"")
            header_start = match.end() if token == b"function" else None
        elif token == b"end" and closers:
            replacement, header_start = (closer := closers.pop()) and token + closer, None
        elif token == b")" and header_start is not None:
            replacement, closers[-1] = _split_header(text[header_start:start])
            start, header_start = header_start, None
        if replacement:
            parts += text[copied:start], replacement
            copied = match.end()
    return b"".join([*parts, text[copied:]])


def _split_header(header: bytes) -> tuple[bytes, bytes]:
    """Return the Lua code that rewrites a vararg function with too many named parameters, as two fragments.

    `header` is the source from the function's name to its last parameter. The first fragment replaces `header` and its ")".
    The second goes after the function's `end`. Both are empty if the function needs no change.
    """
    header = _COMMENTS.sub(lambda match: re.sub(rb"[^\r\n]++", b" ", match[0]) if match[0][0] == ord("-") else b"?", header)
    name, _, parameters = header.partition(b"(")
    named, _, last = parameters.rpartition(b",")
    count = parameters.count(b",")
    if last.strip() != b"..." or count + (b":" in name) <= _NAMED_PARAMETERS_MAX:
        return b"", b""
    groups = [min(_NAMED_PARAMETERS_MAX, count - done) for done in range(0, count, _NAMED_PARAMETERS_MAX)]
    rest = b"".join(b"(function(%b...) return ... end)(" % (b"_, " * size) for size in groups) + b"..." + b")" * len(groups)
    return b"%b(...) local %b = ... return (function(%b)" % (name, named, last), b")(%b) end" % rest


def _disable_tail_calls(text: bytes) -> bytes:
    """Rewrite `return redis.call(...)` and similar statements so that they are not tail calls.

    Lua drops the caller's frame in a tail call of a function written in Lua, so an error would have no line number.
    """
    closers: list[bytes] = []  # For each open parenthesis: what closes it.
    next_closer = b")"

    def replace(match: re.Match[bytes]) -> bytes:
        """Return the Lua source that replaces the token `match`, which is unchanged unless it begins or ends a tail call."""
        nonlocal next_closer
        if match[0] == b"(":
            closers.append(next_closer)
            next_closer = b")"
        elif match[0] == b")" and closers:
            return closers.pop()
        elif match["single"]:
            return b"return nil or"
        elif match["multiple"]:
            next_closer = b"))"
            return b"return _G.select(1,"
        return match[0]

    return _RETURNS.sub(replace, text)
