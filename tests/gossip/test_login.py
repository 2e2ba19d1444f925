"""The challenge of a bus link, between two ends without a network."""

import pytest
from msgspec.structs import replace

from hashslot.gossip.codec import decode, encode
from hashslot.gossip.fields import CodecError
from hashslot.gossip.login import NONCE_BYTES, Keys, LinkLogin, LoginStep

OLD, NEW = b"o" * 32, b"n" * 32


def make_keys(*keys):
    return Keys(keys, frozenset(keys))


def make_ends(seed=0):
    connector = LinkLogin(bytes([seed]) * NONCE_BYTES, is_connector=True)
    return connector, LinkLogin(bytes([seed + 1]) * NONCE_BYTES, is_connector=False)


def log_in(connector, connector_keys, acceptor, acceptor_keys):
    """Run one attempt, and return its messages."""
    messages = [connector.begin(connector_keys)]
    for end, keys in [(acceptor, acceptor_keys), (connector, connector_keys)] * 2:
        messages.append(end.answer(decode(encode(messages[-1])), keys))
    assert messages.pop() is None
    return messages


@pytest.mark.parametrize("offered", [(OLD,), (NEW,), (OLD, NEW), ()])
@pytest.mark.parametrize("accepted", [(OLD,), (NEW, OLD), ()])
def test_both_ends_are_logged_in_exactly_if_they_share_a_key(offered, accepted):
    connector, acceptor = make_ends()
    messages = log_in(connector, make_keys(*offered), acceptor, make_keys(*accepted))
    is_shared = bool(set(offered) & set(accepted))
    assert connector.is_valid(make_keys(*offered)) == acceptor.is_valid(make_keys(*accepted)) == is_shared
    assert connector.is_refused == acceptor.is_refused == (not is_shared)
    assert not any(key in encode(message) for key in (OLD, NEW) for message in messages)


def test_answers_to_a_stranger_do_not_depend_on_the_key():
    answers = [log_in(make_ends()[0], make_keys(b"guess"), make_ends()[1], make_keys(key))[1::2] for key in (OLD, NEW)]
    assert answers[0] == answers[1]


@pytest.mark.parametrize("step", [LoginStep.CHALLENGE, LoginStep.ACCEPT, LoginStep.REFUSE, 200])
def test_acceptor_cannot_be_made_to_prove_first(step):
    connector, acceptor = make_ends()
    message = replace(connector.begin(Keys()), kind=step, payload=bytes(NONCE_BYTES))
    with pytest.raises(CodecError, match="unexpected login step"):
        acceptor.answer(message, make_keys(OLD))


def test_messages_of_one_link_are_worthless_on_another():
    keys = make_keys(OLD)
    connector, acceptor = make_ends()
    hello, challenge, proof, accept = log_in(connector, keys, acceptor, keys)
    connector, acceptor = make_ends(seed=10)
    acceptor.answer(hello, keys)
    assert acceptor.answer(proof, keys).kind == LoginStep.REFUSE
    own_proof = connector.answer(challenge, keys)
    for forged in (accept, replace(accept, payload=own_proof.payload[NONCE_BYTES:]), replace(accept, payload=b"")):
        connector.answer(forged, keys)
        assert not connector.is_valid(keys)


def test_login_ends_with_its_key_and_can_be_repeated_with_another():
    connector, acceptor = make_ends()
    log_in(connector, make_keys(OLD), acceptor, make_keys(OLD))
    keys = make_keys(NEW)
    assert not connector.is_valid(keys) and not acceptor.is_valid(keys)
    log_in(connector, keys, acceptor, keys)
    assert connector.is_valid(keys) and acceptor.is_valid(keys)
