"""Decide which bus links may carry messages, and make them log in (`gossip/login.py`). Performs I/O: timers and links.

Redis and Valkey let any peer join their bus, whatever their password. Here a node with a password *requires* the login as
soon as each of its members has logged in, and records that in nodes.conf. Until then it admits every link, so that a cluster
can be upgraded, or get its first password, one node at a time. A new node has no members to wait for.

The proof of the password itself, and not of the digest that ACL LIST shows, becomes required in the same way. A revoked
password is treated likewise: the links that have used it are closed once no member depends on it.

A node with `keep-changes` also asks each member once, at the end of a login, what commands have changed about users. The
answer precedes that member's first PONG. So a node that a majority has answered has every change that reached a majority.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Protocol

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import NodeId
from hashslot.gossip.login import Feature, Keys, LoginLevel, LoginStep, build_step
from hashslot.gossip.members import Member
from hashslot.gossip.messages import ModuleMessage
from hashslot.node.access import bus_keys
from hashslot.node.access.users import Users
from hashslot.node.base.logs import NOTICE, log
from hashslot.node.net.cluster_bus.bus_connection import BusConnection
from hashslot.node.settings.config import Config

LOGIN_TIMEOUT_S = 5.0
MAX_WAITING_LINKS = 256
"""The number of inbound links that may be waiting for their login. Beyond it, the oldest is closed."""
USERS_WAIT_S = 1.0
"""How long a starting node keeps its clients waiting for a member that neither answers nor refuses the connection."""

_REVIEW_DELAY_S = 0.02
_REVIEW_INTERVAL_S = 1.0
_REFUSAL_SHOWN_S = 15.0
"""How long INFO shows a refusal. The log has at most one in this time."""
_OTHER_SERVER_ADVICE = "Redis and Valkey and hashslot 0.7 need cluster-bus-port-protected-mode no on the other nodes"
"""Without commas, at which clients split the value of an INFO field."""
_REQUIREMENTS = {
    LoginLevel.NONE: "need not log in",
    LoginLevel.DIGEST: "must log in, with a password or its hash,",
    LoginLevel.PASSWORD: "must log in with a password",
}


class SharedUsers(Protocol):
    """The changes of a node's users, which it exchanges with the other members (`node/runtime/kept_logins.py`)."""

    def export_users(self) -> bytes:
        """Return the changes, for `import_users` of another member."""

    def import_users(self, data: bytes, peer: str) -> None:
        """Adopt the later ones of the changes that the member `peer` has exported as `data`."""


class BusLogins:
    """The logins of all bus links of one node."""

    def __init__(
        self,
        config: Config,
        users: Users,
        cluster: ClusterMachine,
        links: Mapping[int, BusConnection],
        loop: asyncio.AbstractEventLoop,
        save: Callable[[], None],
    ) -> None:
        """Guard the bus `links` of a node with the passwords of its `users`. `save` writes nodes.conf."""
        self._config, self._users, self._cluster = config, users, cluster
        self._links, self._loop, self._save = links, loop, save
        self._keys: dict[LoginLevel, Keys] = {}
        """Emptied after a change of the users."""
        self._shared_users: SharedUsers | None = None
        self._answered: set[NodeId] = set()
        """The members whose users this node has taken."""
        self._first_links: set[BusConnection] = set()
        """The links that `wait_for_users` is waiting for."""
        self._has_users = asyncio.Event()
        self._deadlines: dict[BusConnection, asyncio.TimerHandle] = {}
        """The inbound links that wait for their login, oldest first."""
        self._review_timer: asyncio.TimerHandle | None = None
        self._refusal = ""
        self._refused_s = self._logged_s = -_REFUSAL_SHOWN_S
        users.change_listeners.append(self._on_logins_changed)
        config.after_change(("masteruser", "masterauth", "cluster-bus-port-protected-mode"), self._on_logins_changed)

    @property
    def keys(self) -> Keys:
        """The node's present keys."""
        return self._get_keys(self._cluster.bus_login)

    def _get_keys(self, level: LoginLevel) -> Keys:
        """Return the keys that the node has if it requires `level`."""
        if level not in self._keys:
            accepts_digests = level is not LoginLevel.PASSWORD
            self._keys[level] = bus_keys.derive_keys(self._users, self._config, accepts_digests=accepts_digests)
        return self._keys[level]

    @property
    def _is_wanted(self) -> bool:
        """Whether the node's settings ask for the login, and give it a password to check."""
        is_enabled = self._config.cluster_bus_port_protected_mode != "no"
        has_keys = bool(self._get_keys(LoginLevel.DIGEST).accepted)
        return is_enabled and has_keys and bus_keys.has_password(self._users)

    @property
    def is_required(self) -> bool:
        """Whether a new link must log in before it carries any other message."""
        return self._cluster.bus_login is not LoginLevel.NONE and self._is_wanted

    def start(self) -> None:
        """Decide whether the login is required, before the first save of nodes.conf and the first link."""
        self._cluster.set_bus_login(self._choose_level())
        self._review_soon()

    def share_users(self, shared_users: SharedUsers) -> None:
        """Exchange the changes of `shared_users` with the members, and hold back logins until a majority has sent theirs."""
        self._shared_users = shared_users
        self._users.are_confirmed = lambda: self._is_open_to_all or self._cluster.has_met_majority()

    async def wait_for_users(self) -> None:
        """Wait until each member that can be reached has sent its users, unless anyone may do anything on this node."""
        if self._shared_users is None or self._is_open_to_all:
            return
        self._first_links = {
            link for link in self._links.values() if link.outgoing and (link.login.wants_users or not link.is_open)
        }
        if self._first_links:
            self._has_users.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_users.wait(), USERS_WAIT_S)
            self._first_links.clear()

    @property
    def _is_open_to_all(self) -> bool:
        """Whether a client may run any command without logging in."""
        return self._users.default.is_open and self._users.default.allows_everything

    def close(self) -> None:
        """Stop all timers."""
        for timer in (self._review_timer, *self._deadlines.values()):
            if timer is not None:
                timer.cancel()

    # Links ------------------------------------------------------------------------------------------------------------

    def on_open(self, link: BusConnection) -> None:
        """Start the login of the new `link`, and admit it at once unless the login is required."""
        if link.outgoing and self._shared_users is not None:
            member = self._cluster.member_of_link(link.id)
            link.login.wants_users = member is not None and member.id not in self._answered
        if link.outgoing and (self.keys.offered or link.login.wants_users):
            link.send_login(link.login.begin(self.keys))
        if not self.is_required:
            link.admit()
        elif not link.outgoing:
            self._deadlines[link] = self._loop.call_later(LOGIN_TIMEOUT_S, link.abort)
            if len(self._deadlines) > MAX_WAITING_LINKS:
                oldest = next(iter(self._deadlines))
                self._stop_waiting(oldest)
                oldest.abort()

    def on_login_message(self, link: BusConnection, message: ModuleMessage) -> None:
        """Take the next step of the login of `link`, and admit or close the link if that decides it.

        Raises: CodecError if the peer may not send `message`.
        """
        if message.kind == LoginStep.USERS:
            self._take_users(link, message.payload)
            return
        if (answer := link.login.answer(message, self.keys)) is not None:
            link.send_login(answer)
        if message.kind == LoginStep.PROOF and link.login.wants_users:
            self._send_users(link)
        if link.login.is_valid(self.keys):
            self._stop_waiting(link)
            link.admit()
            if self._cluster.bus_login is not LoginLevel.PASSWORD:
                self._review_soon()
        elif link.login.is_refused and not link.is_admitted:
            self._record_refusal(f"{link.peer} shares no password with this node. Give both the same masterauth")
            link.transport.close()  # The peer still gets the verdict.

    def _may_share_users(self, link: BusConnection) -> bool:
        """Return whether the peer of `link` has shown that it could list and change the users anyway."""
        return link.login.is_valid(self.keys) or self._is_open_to_all

    def _send_users(self, link: BusConnection) -> None:
        """Answer the request for the users on `link`. The answer is empty if there is nothing that the peer may see."""
        link.login.wants_users = False
        data = self._shared_users.export_users() if self._shared_users is not None and self._may_share_users(link) else b""
        link.send_login(build_step(LoginStep.USERS, data))

    def _take_users(self, link: BusConnection, data: bytes) -> None:
        """Process `data`, the answer to the request for the users on `link`. A repeated login may bring a second one."""
        if not link.outgoing or not link.login.wants_users or self._shared_users is None:
            return
        link.login.wants_users = False
        if link.is_admitted and self._may_share_users(link) and (member := self._cluster.member_of_link(link.id)):
            self._answered = {member.id, *(node for node in self._answered if node in self._cluster.members)}
            if data:
                self._shared_users.import_users(data, link.peer)
        self._stop_waiting_for_users(link)

    def _stop_waiting_for_users(self, link: BusConnection) -> None:
        """Note that `link` has brought its member's users, or never will."""
        self._first_links.discard(link)
        if not self._first_links:
            self._has_users.set()

    def on_message_without_login(self, link: BusConnection) -> None:
        """Close `link`, whose peer has sent another message instead of the login."""
        self._record_refusal(f"{link.peer} has not logged in. Give it the cluster's password. {_OTHER_SERVER_ADVICE}")
        link.abort()

    def on_lost(self, link: BusConnection) -> None:
        """Forget the closed `link`."""
        self._stop_waiting(link)
        self._stop_waiting_for_users(link)

    def on_given_up(self, link: BusConnection) -> None:
        """Explain why the state machine has waited in vain for `link`, if its peer has ignored the login.

        A silent member is only slow or down. If it cannot log in, its own link to this node shows that.
        """
        if not link.is_open or link.is_admitted or link.login.is_supported:
            return
        addresses = [member.address for member in self._cluster.gossip.members.others() if not member.in_handshake]
        if link.peer not in (f"{address.ip}:{address.bus_port}" for address in addresses):
            self._record_refusal(f"{link.peer} has not answered the login. It may be stalled. {_OTHER_SERVER_ADVICE}")

    def _stop_waiting(self, link: BusConnection) -> None:
        """Cancel the deadline of `link`, if it has one."""
        if (timer := self._deadlines.pop(link, None)) is not None:
            timer.cancel()

    def _record_refusal(self, text: str) -> None:
        """Keep `text` for INFO, and log it unless another refusal has just been logged."""
        self._refusal, self._refused_s = text, self._loop.time()
        if self._refused_s - self._logged_s >= _REFUSAL_SHOWN_S:
            self._logged_s = self._refused_s
            log.warning("Cluster bus link refused: %s.", text)

    # Changes of the passwords -----------------------------------------------------------------------------------------

    def _on_logins_changed(self) -> None:
        """Discard the keys, because a user or a setting that they depend on has changed."""
        self._keys.clear()
        self._review_soon()

    def _review_soon(self, delay_s: float = _REVIEW_DELAY_S) -> None:
        """Make sure that `_review` runs within `delay_s`."""
        timer = self._review_timer
        if timer is None or timer.when() > self._loop.time() + delay_s:
            if timer is not None:
                timer.cancel()
            self._review_timer = self._loop.call_later(delay_s, self._review)

    def _review(self) -> None:
        """Repeat the logins whose keys have changed. Once those of all members are valid, close the other links."""
        self._review_timer = None
        self._set_level(self._choose_level())
        keys = self.keys
        admitted = [link for link in self._links.values() if link.is_admitted]
        for link in admitted:
            if keys.offered and link.login.tried_keys != keys and self._understands_login(link):
                link.send_login(link.login.begin(keys))
        if not self._is_wanted:
            return
        if not self._list_awaited_members(self._cluster.bus_login or LoginLevel.DIGEST):
            for link in admitted:
                if not link.login.is_valid(keys):
                    link.abort()
        if self._list_awaited_members(LoginLevel.PASSWORD):
            self._review_soon(_REVIEW_INTERVAL_S)

    def _choose_level(self) -> LoginLevel:
        """Return the highest level that shuts out no member. A login that has been required stays so.

        Once the password is required, only a member that shows that it knows no more than a digest ends that. An empty node
        that is alone accepts digests, because the cluster that it will join may know no more.
        """
        if not self._is_wanted or (not self.is_required and self._list_awaited_members(LoginLevel.DIGEST)):
            return LoginLevel.NONE
        lenient, strict = self._get_keys(LoginLevel.DIGEST), self._get_keys(LoginLevel.PASSWORD)
        links = [link for link in self._links.values() if link.is_admitted and self._cluster.member_of_link(link.id)]
        logins = [link.login for link in links if link.login.is_valid(lenient)]
        is_unused = len(self._cluster.members) == 1 and not self._cluster.myself.slot_count
        if is_unused or not strict.accepted or not all(login.is_valid(strict) for login in logins):
            return LoginLevel.DIGEST
        is_established = self._cluster.bus_login is LoginLevel.PASSWORD or any(
            Feature.REQUIRES_PASSWORD in login.peer_features for login in logins
        )
        if is_established or not self._list_awaited_members(LoginLevel.PASSWORD):
            return LoginLevel.PASSWORD
        return LoginLevel.DIGEST

    def _understands_login(self, link: BusConnection) -> bool:
        """Return whether `link` can take a login message now. Redis would apply the blank header to a known member."""
        member = self._cluster.member_of_link(link.id)
        return link.login.is_supported or (link.outgoing and member is not None and member.is_hashslot)

    def _set_level(self, level: LoginLevel) -> None:
        """Require `level`, and record that in nodes.conf, if it has changed."""
        if level is not self._cluster.bus_login:
            self._cluster.set_bus_login(level)
            self._save()
            log.log(NOTICE, "Cluster bus links %s from now on", _REQUIREMENTS[level])

    def _list_awaited_members(self, level: LoginLevel) -> list[Member]:
        """Return the members that would lose contact if only links with a valid login of `level` were kept."""
        return [member for member in self._cluster.gossip.members.others() if self._lacks_login(member, level)]

    def _lacks_login(self, member: Member, level: LoginLevel) -> bool:
        """Return whether a link of `member` is admitted below `level`, or it has yet to show that it can reach that."""
        outbound, inbound = (link and self._links.get(link.id) for link in (member.link, member.inbound_link))
        if self._cluster.bus_login < level and not (outbound and outbound.is_admitted):
            return True
        keys = self._get_keys(level)
        return any(link.is_admitted and not link.login.is_valid(keys) for link in (outbound, inbound) if link)

    def build_info_fields(self) -> dict[str, int | str]:
        """Return the fields of INFO cluster about the login."""
        is_exposed = not self.is_required and not self._config.tls_cluster
        fields: dict[str, int | str] = {
            "cluster_bus_requires_login": int(self.is_required),
            "cluster_bus_open": int(is_exposed and bus_keys.has_password(self._users)),
        }
        if self._is_wanted and (awaited := self._list_awaited_members(LoginLevel.DIGEST)):
            fields["cluster_bus_login_waiting_for"] = " ".join(member.id for member in awaited if not member.in_handshake)
        if self._refusal and self._loop.time() - self._refused_s < _REFUSAL_SHOWN_S:
            fields["cluster_bus_refusal"] = self._refusal
        return fields
