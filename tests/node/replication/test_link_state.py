"""The table of the states of a replica's link."""

import pytest

from hashslot.node.replication.link_state import LinkEvent, ReplicaLinkState, advance_link


@pytest.mark.parametrize("state", ReplicaLinkState)
def test_link_can_be_lost_or_stopped_in_any_state_and_a_stop_is_final(state: ReplicaLinkState) -> None:
    is_stopped = state is ReplicaLinkState.STOPPED
    assert advance_link(state, LinkEvent.STOP) is ReplicaLinkState.STOPPED
    assert advance_link(state, LinkEvent.LOSS) is (state if is_stopped else ReplicaLinkState.WAITING)


def test_stream_cannot_begin_without_a_connection() -> None:
    with pytest.raises(AssertionError, match="state WAITING"):
        advance_link(ReplicaLinkState.WAITING, LinkEvent.STREAM)
