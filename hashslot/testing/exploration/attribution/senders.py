"""Separates the requests of an application from those with which a test prepares and checks data. No I/O."""

from collections.abc import Iterable
from enum import IntEnum

from hashslot.testing.exploration.attribution.call_sites import LIBRARY_SEPARATOR, format_location, is_test_code
from hashslot.testing.exploration.recording import Request


class _Sender(IntEnum):
    """The code that has called the client, in the order in which it is likely to be the subject of a test."""

    APPLICATION = 0
    LIBRARY = 1
    """An installed package that the test calls. Another process or an unknown client counts as that too."""
    TEST_HELPER = 2
    TEST = 3


def list_setup_requests(requests: Iterable[Request]) -> set[Request]:
    """Return those `requests` of a whole test that only prepare or check data, because others are more likely its subject.

    A request whose line is unknown is never among them.
    """
    senders = {request: _find_sender(request) for request in set(requests)}
    subject = min(senders.values(), default=_Sender.TEST)
    return {request for request, sender in senders.items() if sender > subject and request.call and request.call.site}


def is_sent_by_test(request: Request) -> bool:
    """Return whether the test function itself has called the client for `request`."""
    return _find_sender(request) is _Sender.TEST


def _find_sender(request: Request) -> _Sender:
    """Return the kind of code that has sent `request`."""
    call = request.call
    if call is None or not call.site:
        return _Sender.LIBRARY
    line, _, library = call.site.partition(LIBRARY_SEPARATOR)
    if not is_test_code(line.rpartition(":")[0]):
        return _Sender.APPLICATION
    if library:
        return _Sender.LIBRARY
    is_test_line = call.origin.test_line is not None and format_location(*call.origin.test_line) == line
    return _Sender.TEST if is_test_line else _Sender.TEST_HELPER
