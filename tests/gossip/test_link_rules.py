"""The table of what each state of a bus link accepts."""

from typing import get_args

from hashslot.gossip.link_rules import TREATMENTS, Treatment
from hashslot.gossip.members import LinkState
from hashslot.gossip.messages import Message


def test_every_message_has_a_treatment_in_every_state() -> None:
    for state in LinkState:
        assert set(TREATMENTS[state]) == set(get_args(Message))


def test_only_links_that_this_node_opened_to_a_member_are_trusted() -> None:
    trusted = {state for state, row in TREATMENTS.items() if Treatment.TRUST in row.values()}
    assert trusted == {LinkState.HANDSHAKE, LinkState.OUTBOUND}
