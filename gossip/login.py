"""The login of a bus link: each end proves that it knows a key that the other accepts, without sending it.

    connector                                  acceptor
    HELLO      its features             ->
                                        <-     CHALLENGE  nonce
    PROOF      nonce, an HMAC per key   ->
                                        <-     ACCEPT     an HMAC per key, or REFUSE
                                        <-     USERS      if the connector has asked for them

The connector proves first, so a stranger who connects receives nothing but a random number. Each HMAC covers its sender's
role and both nonces, so it is valid in one direction of one link. Later messages are not signed: only TLS protects a link
from a party that can intercept it.

Each step is a MODULE message with a blank header. Redis and Valkey ignore that as the first message of a link.
"""

import hmac
from enum import IntEnum, IntFlag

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
    USERS = 5


class Feature(IntFlag):
    """The login features that a connector announces in its HELLO. Version 0.8 announces nothing."""

    SEVERAL_PROOFS = 1
    """ACCEPT may have an HMAC for each key. Otherwise it has one, with a key that the connector has proved."""
    WANTS_USERS = 2
    REQUIRES_PASSWORD = 4
    """The connector is at `LoginLevel.PASSWORD`, so every member has reached that."""


class LoginLevel(IntEnum):
    """The proof that a node requires of a new link. It rises when every member has shown that it meets the next level."""

    NONE = 0
    DIGEST = 1
    """The digest of a password. Version 0.8 proves no more, and nor can a node that has only the digest."""
    PASSWORD = 2
    """The password itself, where this node knows it."""


class Keys(Struct, frozen=True):
    """The keys that a node proves to others, and those whose proof it accepts."""

    offered: tuple[bytes, ...] = ()
    accepted: frozenset[bytes] = frozenset()
    declined: frozenset[bytes] = frozenset()
    """The digests that a lower level would accept. Their proof is noted, but admits no link."""


class LinkLogin:
    """One end of a link's login. It can be repeated at any time, after the keys have changed."""

    def __init__(self, nonce: bytes, *, is_connector: bool) -> None:
        """Create the login of a new link. `nonce` must be `NONCE_BYTES` unpredictable bytes."""
        self._nonce = nonce
        self._peer_nonce = b""
        self._is_connector = is_connector
        self._proved_keys: frozenset[bytes] = frozenset()
        """The keys that the peer has proved in the last attempt."""
        self.wants_users = False
        """Whether the connector asks for the USERS step, and has not had it."""
        self.peer_features = Feature(0)
        self.tried_keys = Keys()
        """The keys of the last attempt."""
        self.is_supported = False
        """Whether the peer has sent any login message."""
        self.is_refused = False
        """Whether the last attempt has shown that the two ends share no key."""

    def is_valid(self, keys: Keys) -> bool:
        """Return whether the link has logged in with one of `keys`."""
        return not self._proved_keys.isdisjoint(keys.accepted)

    def begin(self, keys: Keys) -> ModuleMessage:
        """Return the message that starts an attempt with `keys`."""
        self.tried_keys = keys
        if not self._is_connector:
            return build_step(LoginStep.CHALLENGE, self._nonce)
        features = Feature.SEVERAL_PROOFS
        if self.wants_users:
            features |= Feature.WANTS_USERS
        if keys.declined:
            features |= Feature.REQUIRES_PASSWORD
        return build_step(LoginStep.HELLO, bytes([features]))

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
            return build_step(LoginStep.PROOF, b"".join([self._nonce, *proofs]))
        if message.kind == LoginStep.ACCEPT:
            self._settle(_find_keys(keys, LoginStep.ACCEPT, self._nonce, self._peer_nonce, message.payload), keys)
        elif message.kind == LoginStep.REFUSE:
            self._settle(frozenset(), keys)
        else:
            raise CodecError(f"unexpected login step {message.kind}")
        return None

    def _answer_connector(self, message: ModuleMessage, keys: Keys) -> ModuleMessage:
        """As the acceptor, answer a HELLO, or judge a PROOF."""
        if message.kind == LoginStep.HELLO:
            self.peer_features = Feature(int.from_bytes(message.payload[:1]))
            self.wants_users = Feature.WANTS_USERS in self.peer_features
            return self.begin(keys)
        payload = message.payload
        if (
            message.kind != LoginStep.PROOF
            or not NONCE_BYTES <= len(payload) <= NONCE_BYTES + MAX_OFFERED_KEYS * _HMAC_BYTES
        ):
            raise CodecError(f"unexpected login step {message.kind}")
        peer_nonce = payload[:NONCE_BYTES]
        proved = _find_keys(keys, LoginStep.PROOF, peer_nonce, self._nonce, payload[NONCE_BYTES:])
        self._settle(proved, keys)
        if self.is_refused:
            return build_step(LoginStep.REFUSE)
        own_keys = keys.offered if Feature.SEVERAL_PROOFS in self.peer_features else [min(proved & keys.accepted)]
        proofs = [_sign(key, LoginStep.ACCEPT, peer_nonce, self._nonce) for key in own_keys]
        return build_step(LoginStep.ACCEPT, b"".join(proofs))

    def _settle(self, proved: frozenset[bytes], keys: Keys) -> None:
        """End an attempt in which the peer has `proved` some of `keys`."""
        self._proved_keys = proved
        self.is_refused = not self.is_valid(keys)


def build_step(step: LoginStep, payload: bytes = b"") -> ModuleMessage:
    """Return the login message for `step`."""
    return ModuleMessage(_BLANK_HEADER, MODULE_ID, step, payload)


def _sign(key: bytes, step: LoginStep, connector_nonce: bytes, acceptor_nonce: bytes) -> bytes:
    """Return the HMAC with which the sender of `step` proves that it knows `key`."""
    return hmac.digest(key, b"hashslot bus login" + bytes([step]) + connector_nonce + acceptor_nonce, "sha256")


def _find_keys(
    keys: Keys, step: LoginStep, connector_nonce: bytes, acceptor_nonce: bytes, payload: bytes
) -> frozenset[bytes]:
    """Return those of `keys` whose HMAC is among the first `MAX_OFFERED_KEYS` in `payload`."""
    proofs = [payload[index * _HMAC_BYTES : (index + 1) * _HMAC_BYTES] for index in range(MAX_OFFERED_KEYS)]
    expected = {key: _sign(key, step, connector_nonce, acceptor_nonce) for key in keys.accepted | keys.declined}
    return frozenset(key for key in expected if any(hmac.compare_digest(expected[key], proof) for proof in proofs))
