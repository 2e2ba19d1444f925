"""Valid and malformed requests as bytes, with what they parse to or the error that they cause."""

import re

from hashslot.node.protocol.parser import (
    ARGUMENTS_MAX,
)
from hashslot.node.protocol.resp import encode_request

WHOLE: dict[str, tuple[bytes, list[list[bytes]]]] = {
    "one": (b"*1\r\n$4\r\nPING\r\n", [[b"PING"]]),
    "pipeline": (
        encode_request([b"SET", b"k", b"v"]) + encode_request([b"GET", b"k"]),
        [[b"SET", b"k", b"v"], [b"GET", b"k"]],
    ),
    "empty value": (b"*2\r\n$4\r\nECHO\r\n$0\r\n\r\n", [[b"ECHO", b""]]),
    "only an empty name": (b"*1\r\n$0\r\n\r\n", [[b""]]),
    "value of line breaks": (encode_request([b"ECHO", b"\r\n\r\n"]) * 2, [[b"ECHO", b"\r\n\r\n"]] * 2),
    "a request within a value": (
        encode_request([b"SET", b"k", encode_request([b"DEL", b"k"])]) + encode_request([b"GET", b"k"]),
        [[b"SET", b"k", b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"], [b"GET", b"k"]],
    ),
    "half a request within a value": (
        encode_request([b"ECHO", b"x\r\n*3\r\n$3\r\nSE"]),
        [[b"ECHO", b"x\r\n*3\r\n$3\r\nSE"]],
    ),
    "replies within a value": (
        encode_request([b"ECHO", b"\r\n+OK\r\n:1\r\n=3\r\n"]),
        [[b"ECHO", b"\r\n+OK\r\n:1\r\n=3\r\n"]],
    ),
    "sets and numbers within a value": (
        encode_request([b"ECHO", b"\r\n~1\r\n(1\r\n>1"]),
        [[b"ECHO", b"\r\n~1\r\n(1\r\n>1"]],
    ),
    "great counts within a value": (
        encode_request([b"ECHO", b"*1234567~1234567>1234567"]),
        [[b"ECHO", b"*1234567~1234567>1234567"]],
    ),
    "signs as values": (
        encode_request([b"XRANGE", b"s", b"-", b"+"])
        + encode_request([b"XTRIM", b"s", b"MAXLEN", b"~", b"=", b"+", b"+", b"(1"]),
        [[b"XRANGE", b"s", b"-", b"+"], [b"XTRIM", b"s", b"MAXLEN", b"~", b"=", b"+", b"+", b"(1"]],
    ),
    "the end mark as a value": (
        encode_request([b"ECHO", b"+\r\n"]) + encode_request([b"PING"]),
        [[b"ECHO", b"+\r\n"], [b"PING"]],
    ),
    "all bytes": (encode_request([b"ECHO", bytes(range(256))]), [[b"ECHO", bytes(range(256))]]),
    "inline": (b"PING\r\nECHO hi\r\n", [[b"PING"], [b"ECHO", b"hi"]]),
    "inline ended by a line feed only": (b"PING\nECHO hi\n", [[b"PING"], [b"ECHO", b"hi"]]),
    "inline with quotes": (b'SET "a b" \'c\\\'d\' "\\x41\\n\\t\\q"\r\n', [[b"SET", b"a b", b"c'd", b"A\n\tq"]]),
    "inline and arrays": (
        b"PING\r\n" + encode_request([b"ECHO", b"a"]) + b"ECHO b\r\n" + encode_request([b"PING"]),
        [[b"PING"], [b"ECHO", b"a"], [b"ECHO", b"b"], [b"PING"]],
    ),
    "an empty bulk string between requests": (
        encode_request([b"PING"]) + b"$0\r\n\r\n" + encode_request([b"ECHO", b"a"]),
        [[b"PING"], [b"$0"], [b"ECHO", b"a"]],
    ),
    "empty lines": (b"\r\n\r\n" + encode_request([b"PING"]) + b"\r\n", [[b"PING"]]),
    "spaces only": (b"   \t \r\nPING\r\n", [[b"PING"]]),
    "empty arrays": (b"*0\r\n*-1\r\n" + encode_request([b"PING"]) + b"*0\r\n", [[b"PING"]]),
    "negative count": (b"*-10\r\n" + encode_request([b"PING"]), [[b"PING"]]),
    "anything for a line break after a value": (b"*1\r\n$4\r\nPINGxy*1\r\n$4\r\nPING\r\n", [[b"PING"], [b"PING"]]),
    "anything after a carriage return": (b"*1\rx$4\ryPING\r\n", [[b"PING"]]),
}
BAD: dict[str, tuple[bytes, int, str]] = {
    "count is no number": (b"*a\r\n", 0, "invalid multibulk length"),
    "count is empty": (b"*\r\n", 0, "invalid multibulk length"),
    "count begins with zero": (b"*01\r\n$4\r\nPING\r\n", 0, "invalid multibulk length"),
    "count with a plus": (b"*+1\r\n$4\r\nPING\r\n", 0, "invalid multibulk length"),
    "too many arguments": (b"*%d\r\n" % (ARGUMENTS_MAX + 1), 0, "invalid multibulk length"),
    "count beyond 64 bits": (b"*99999999999999999999\r\n", 0, "invalid multibulk length"),
    "length is no number": (b"*1\r\n$x\r\n", 0, "invalid bulk length"),
    "length is negative": (b"*1\r\n$-1\r\n", 0, "invalid bulk length"),
    "length begins with zero": (b"*1\r\n$04\r\nPING\r\n", 0, "invalid bulk length"),
    "length is too great": (b"*1\r\n$536870913\r\n", 0, "invalid bulk length"),
    "integer for an argument": (b"*1\r\n:1\r\n", 0, "expected '$', got ':'"),
    "simple string for an argument": (b"*2\r\n$4\r\nECHO\r\n+hi\r\n", 0, "expected '$', got '+'"),
    "array for an argument": (b"*1\r\n*1\r\n$4\r\nPING\r\n", 0, "expected '$', got '*'"),
    "verbatim string for an argument": (b"*2\r\n$4\r\nECHO\r\n=6\r\ntxt:hi\r\n", 0, "expected '$', got '='"),
    "big number for an argument": (b"*2\r\n$4\r\nECHO\r\n(123\r\n", 0, "expected '$', got '('"),
    "null for an argument": (b"*1\r\n_\r\n", 0, "expected '$', got '_'"),
    "boolean for an argument": (b"*2\r\n$4\r\nECHO\r\n#t\r\n", 0, "expected '$', got '#'"),
    "double for an argument": (b"*2\r\n$4\r\nECHO\r\n,1.5\r\n", 0, "expected '$', got ','"),
    "empty string for an argument": (b"*2\r\n$4\r\nPING\r\n+\r\n", 0, "expected '$', got '+'"),
    "set for an argument": (b"*1\r\n~1\r\n$4\r\nPING\r\n", 0, "expected '$', got '~'"),
    "push for an argument": (b"*1\r\n>1\r\n$4\r\nPING\r\n", 0, "expected '$', got '>'"),
    "map for an argument": (b"*1\r\n%1\r\n$1\r\na\r\n$1\r\nb\r\n", 0, "expected '$', got '%'"),
    "error for an argument": (b"*1\r\n-ERR x\r\n", 0, "expected '$', got '-'"),
    "line break for an argument": (b"*1\r\n\r\n", 0, "expected '$', got '\r'"),
    "after good requests": (encode_request([b"PING"]) * 2 + b"*x\r\n", 2, "invalid multibulk length"),
    "after a good inline one": (b"PING\r\n*1\r\n:1\r\n", 1, "expected '$', got ':'"),
    "quote not closed": (b'ECHO "a\r\n', 0, "unbalanced quotes in request"),
    "text after a quote": (b'ECHO "a"b\r\n', 0, "unbalanced quotes in request"),
    "single quote not closed": (b"ECHO 'a\r\n", 0, "unbalanced quotes in request"),
}
TYPE_BYTE_WITHOUT_CRLF = re.compile(rb"(?<!\r\n)[+=(~]")
"""Redis accepts any two bytes in place of the CRLF after a value.

Only in such a chunk can data that starts with one of these bytes pass for an argument. Detecting that would slow down
every value that contains one of them.
"""


PING = encode_request([b"PING"])
ELSEWHERE = {"too many arguments"}
"""redis-server 7.0 allows an authenticated client 2**31 - 1 arguments; hashslot allows 1,048,576."""
ERRORS: dict[str, bytes] = {
    **{name: data for name, (data, _, _) in BAD.items() if name not in ELSEWHERE},
    "nothing but a sign": b"*1\r\n$\r\n",
    "an argument that begins with a letter": b"*1\r\nPING\r\n",
    "a byte above ASCII for an argument": b"*1\r\n\xff\r\n",
    "spaces in a count": b"* 1\r\n$4\r\nPING\r\n",
    "spaces behind a count": b"*1 \r\n$4\r\nPING\r\n",
    "spaces in a length": b"*1\r\n$ 4\r\nPING\r\n",
    "minus zero": b"*-0\r\n",
    "length beyond 64 bits": b"*1\r\n$99999999999999999999\r\n",
    "count just beyond 32 bits": b"*4294967297\r\n",
    "inline without an end": b"A" * 70_000,
    "count without an end": b"*" + b"1" * 70_000,
    "length without an end": b"*1\r\n$" + b"1" * 70_000,
    "after a transaction of inline requests": b"PING\r\nECHO hi\r\n*1\r\n+PING\r\n",
}
FINE: dict[str, bytes] = {
    **{name: data for name, (data, _) in WHOLE.items()},
    "unknown command": b"NOPE a b\r\n",
    "unknown command in an array": encode_request([b"no\r\npe", b"a\nb"]),
    "unknown command with a long name": encode_request([b"x" * 200, b"y" * 200, b"z"]),
    "unknown command with bytes": encode_request([b"\xff\x00", b"\xfe"]),
    "unknown subcommand": encode_request([b"CLIENT", b"no\r\npe"]),
    "wrong number of arguments": b"ECHO\r\nECHO a b\r\nCLIENT\r\n",
    "names in any case": b"pInG\r\nEcHo Hi\r\n",
    "an empty name": b"*1\r\n$0\r\n\r\n" + PING,
    "quoted empty words": b"ECHO \"\"\r\nECHO ''\r\n",
    "a HTTP request's first line": b"GET / HTTP/1.1\r\n",
    "value longer than its length": b"*2\r\n$4\r\nECHO\r\n$1\r\nabcdef\r\n",
    "bytes above ASCII in an inline request": b"ECHO \xff\xfe\r\n",
    "a thousand requests": PING * 1000,
    "a value of a megabyte": encode_request([b"ECHO", b"v" * (1 << 20)]),
    "RESP3": encode_request([b"CLIENT", b"SETNAME", b"x"]) + encode_request([b"CLIENT", b"GETNAME"]),
    "reply types for requests": b"~1\r\n>1\r\n%1\r\n(1\r\n+OK\r\n:1\r\n$4\r\n",
}
