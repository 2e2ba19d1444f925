"""The reply parser gives the same result however its input is split, and refuses what is not RESP."""

import pytest

from hashslot.cli.console.arguments import ConsoleOptions
from hashslot.cli.console.formatting import format_reply
from hashslot.cli.console.typed_replies import TypedReplyParser


@pytest.mark.parametrize("size", [1, 2, 7, 1000])
def test_input_may_be_split_anywhere(size):
    data = b"|1\r\n+ttl\r\n:3\r\n*3\r\n$4\r\na\r\nb\r\n|1\r\n+a\r\n*0\r\n(12345678901234567890\r\n!3\r\nE x\r\n*-1\r\n"
    parser, options = TypedReplyParser(), ConsoleOptions(is_redis_cli=False)
    options.output = "terminal"
    for start in range(0, len(data), size):
        parser.feed(data[start : start + size])
    assert [format_reply(reply, options) for reply in parser.take_replies()] == [
        b'1) "a\\r\\nb"\n2) (big number) 12345678901234567890\n3) (error) E x\n',
        b"(nil)\n",
    ]


@pytest.mark.parametrize("data", [b"HTTP/1.1 400 Bad Request\r\n", b"\r\n", b"$x\r\n", b"#maybe\r\n", b"*1\r\n" * 1000])
def test_invalid_reply_is_a_connection_error(data):
    with pytest.raises(ConnectionError):
        TypedReplyParser().feed(data)
