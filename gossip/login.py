"""The login of a bus link: both ends prove that they know a key, without sending it.

    connector                                  acceptor
    HELLO                               ->
                                        <-     CHALLENGE  nonce
    PROOF      nonce, an HMAC per key   ->
                                        <-     ACCEPT     an HMAC with the shared key, or REFUSE

The connector proves first, so a stranger who connects receives nothing but a random number. Each HMAC covers its sender's
role and both nonces, so it is valid in one direction of one link. Later messages are not signed: only TLS protects a link
from a party that can intercept it.

Each step is a MODULE message with a blank header. Redis and Valkey ignore that as the first message of a link.
"""

import hmac
from enum import IntEnum

from msgspec import Struct

from hashslot.gossip.fields import CodecError
from hashslot.gossip.ids import ID_LENGTH, NodeId
from hashslot.gossip.messages import BusHeader, ModuleMessage, NodeFlag

MODULE_ID = int.from_bytes(b"hashslot", "big")
NONCE_BYTES = 32
MAX_OFFERED_KEYS = 8

_HMAC_BYTES = 32
_BLANK_HEADER = BusHeader(NodeId("0" * ID_LENGTH), 0, 0, NodeFlag.NONE)


class LoginStep(IntEnum):
    """The `kind` of a login message."""

    HELLO = 0
    CHALLENGE = 1
    PROOF = 2
    ACCEPT = 3
    REFUSE = 4


class Keys(Struct, frozen=True):
    """The keys that a node offers on the links that it opens, and those that it accepts on the others."""

    offered: tuple[bytes, ...] = ()
    accepted: frozenset[bytes] = frozenset()


class LinkLogin:
    """One end of a link's login. It can be repeated at any time, after the keys have changed."""

    def __init__(self, nonce: bytes, *, is_connector: bool) -> None:
        """Create the login of a new link. `nonce` must be `NONCE_BYTES` unpredictable bytes."""
        self._nonce = nonce
        self._peer_nonce = b""
        self._is_connector = is_connector
        self._key: bytes | None = None
        self.tried_keys = Keys()
        """The keys of the last attempt."""
        self.is_supported = False
        """Whether the peer has sent any login message."""
        self.is_refused = False
        """Whether the last attempt has shown that the two ends share no key."""

    def is_valid(self, keys: Keys) -> bool:
        """Return whether the link has logged in with one of `keys`."""
        return self._key in (keys.offered if self._is_connector else keys.accepted)

    def begin(self, keys: Keys) -> ModuleMessage:
        """Return the message that starts an attempt with `keys`."""
        self.tried_keys = keys
        return _build(LoginStep.HELLO) if self._is_connector else _build(LoginStep.CHALLENGE, self._nonce)

    def answer(self, message: ModuleMessage, keys: Keys) -> ModuleMessage | None:
        """Process the peer's login `message`, and return the answer if there is one.

        Raises: CodecError if the peer may not send that step.
        """
        self.is_supported, self.is_refused = True, False
        if self._is_connector:
            return self._answer_acceptor(message, keys)
        return self._answer_connector(message, keys)

    def _answer_acceptor(self, message: ModuleMessage, keys: Keys) -> ModuleMessage | None:
        """As the connector, answer a CHALLENGE, or record the verdict."""
        if message.kind == LoginStep.CHALLENGE and len(message.payload) == NONCE_BYTES:
            self._peer_nonce, self.tried_keys = message.payload, keys
            proofs = [_sign(key, LoginStep.PROOF, self._nonce, self._peer_nonce) for key in keys.offered]
            return _build(LoginStep.PROOF, b"".join([self._nonce, *proofs]))
        if message.kind == LoginStep.ACCEPT:
            self._settle(
                _find_key(self.tried_keys.offered, LoginStep.ACCEPT, self._nonce, self._peer_nonce, [message.payload])
            )
        elif message.kind == LoginStep.REFUSE:
            self._settle(None)
        else:
            raise CodecError(f"unexpected login step {message.kind}")
        return None

    def _answer_connector(self, message: ModuleMessage, keys: Keys) -> ModuleMessage:
        """As the acceptor, answer a HELLO, or judge a PROOF."""
        if message.kind == LoginStep.HELLO:
            return self.begin(keys)
        payload = message.payload
        if (
            message.kind != LoginStep.PROOF
            or not NONCE_BYTES <= len(payload) <= NONCE_BYTES + MAX_OFFERED_KEYS * _HMAC_BYTES
        ):
            raise CodecError(f"unexpected login step {message.kind}")
        peer_nonce = payload[:NONCE_BYTES]
        proofs = [payload[start : start + _HMAC_BYTES] for start in range(NONCE_BYTES, len(payload), _HMAC_BYTES)]
        key = _find_key(tuple(sorted(keys.accepted)), LoginStep.PROOF, peer_nonce, self._nonce, proofs)
        self._settle(key)
        return (
            _build(LoginStep.REFUSE)
            if key is None
            else _build(LoginStep.ACCEPT, _sign(key, LoginStep.ACCEPT, peer_nonce, self._nonce))
        )

    def _settle(self, key: bytes | None) -> None:
        """End an attempt that has found the shared `key`, or None."""
        self._key = key
        self.is_refused = key is None


def _build(step: LoginStep, payload: bytes = b"") -> ModuleMessage:
    """Return the login message for `step`."""
    return ModuleMessage(_BLANK_HEADER, MODULE_ID, step, payload)


def _sign(key: bytes, step: LoginStep, connector_nonce: bytes, acceptor_nonce: bytes) -> bytes:
    """Return the HMAC with which the sender of `step` proves that it knows `key`."""
    return hmac.digest(key, b"hashslot bus login" + bytes([step]) + connector_nonce + acceptor_nonce, "sha256")


def _find_key(
    keys: tuple[bytes, ...], step: LoginStep, connector_nonce: bytes, acceptor_nonce: bytes, proofs: list[bytes]
) -> bytes | None:
    """Return the first of `keys` for which one of `proofs` is the right HMAC, or None."""
    for key in keys:
        expected = _sign(key, step, connector_nonce, acceptor_nonce)
        if any(hmac.compare_digest(expected, proof) for proof in proofs):
            return key
    return None
