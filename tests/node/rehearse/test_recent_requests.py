"""How a report shows a request."""

from hashslot.node.rehearse.recent_requests import format_request
from hashslot.node.text.quoting import quote_bytes


def test_argument_is_quoted_if_it_is_empty_or_has_a_space_or_an_escaped_byte():
    assert format_request([b"GET", b"", b"a b"]) == b'GET "" "a b"'
    for argument in (b"a%c" % byte for byte in range(256) if byte != ord(" ")):
        quoted = quote_bytes(argument)
        assert format_request([argument]) == (argument if quoted[1:-1] == argument else quoted)
