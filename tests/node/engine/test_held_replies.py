"""The queue of held replies, and the error that replaces a reply whose outcome is unknown."""

from __future__ import annotations

import pytest

from hashslot.node.engine.held_replies import UNCOMMITTED, HeldReplies, replace_with_uncommitted
from hashslot.node.engine.reply_tracker import UNLIMITED, ReplyPolicy


def hold(replies, *offsets):
    """Queue a reply at each of `offsets`, and return the list that gets (offset, whether it was sent) as each wait ends."""
    ended = []
    for offset in offsets:
        replies.call_when_released(offset, lambda kept, offset=offset: ended.append((offset, kept)))
    return ended


def test_lowest_limit_applies():
    replies = HeldReplies()
    replies.set_limit(ReplyPolicy.ON_DISK, 10)
    replies.set_committed(20)
    ended = hold(replies, 10, 15, 25)
    assert ended == [(10, True)]
    replies.set_limit(ReplyPolicy.ON_DISK, UNLIMITED)
    assert ended == [(10, True), (15, True)]
    replies.set_committed(25)
    assert ended[2:] == [(25, True)] and not replies


def test_time_drops_a_reply_and_never_sends_it():
    replies = HeldReplies()
    replies.set_committed(0)
    ended = hold(replies, 5, 9)
    for committed in (0, 0, 5, 5, 5):
        replies.set_committed(committed)
        replies.tick(ticks_max=3)
    assert ended == [(5, True)], "progress restarts the count"
    replies.tick(ticks_max=3)
    assert ended == [(5, True), (9, False)]


def test_readers_wait_for_a_slow_disk_only_in_synchronous_mode():
    replies = HeldReplies()
    replies.tracker.spares_readers = True
    assert replies.get_revealed_offset(stream_offset=9, write_offset=3) == 3
    replies.set_committed(0)
    assert replies.get_revealed_offset(stream_offset=9, write_offset=3) == 9


@pytest.mark.parametrize(
    "reply",
    [
        b"+OK\r\n",
        b"$-1\r\n",
        b"*-1\r\n",
        b"_\r\n",
        b"$0\r\n\r\n",
        b"$9\r\n+OK\r\n:1\r\n\r\n",
        b"=7\r\ntxt:a\r\n\r\n",
        b"*2\r\n*0\r\n%1\r\n+a\r\n~1\r\n,1.5\r\n",
        b"|1\r\n+a\r\n:1\r\n:2\r\n",
    ],
)
def test_each_reply_becomes_one_error(reply):
    assert replace_with_uncommitted(reply + b"+QUEUED\r\n" + reply) == UNCOMMITTED + b"+QUEUED\r\n" + UNCOMMITTED


def test_only_invalidations_are_still_pushed():
    invalidation = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n"
    message = b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"
    assert replace_with_uncommitted(message + invalidation + b":1\r\n") == invalidation + UNCOMMITTED
