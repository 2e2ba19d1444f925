"""The queue of held replies."""

from hashslot.node.replies.held_replies import HeldReplies
from hashslot.node.replies.reply_tracker import UNLIMITED, ReplyPolicy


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
    replies.set_committed(5)
    replies.give_up(before_ns=0)
    assert ended == [(5, True)], "the wait has not begun before that time"
    replies.give_up(before_ns=1)
    assert ended == [(5, True), (9, False)]


def test_readers_wait_for_a_slow_disk_only_in_synchronous_mode():
    replies = HeldReplies()
    replies.tracker.spares_readers = True
    assert replies.get_revealed_offset(stream_offset=9, write_offset=3) == 3
    replies.set_committed(0)
    assert replies.get_revealed_offset(stream_offset=9, write_offset=3) == 9
