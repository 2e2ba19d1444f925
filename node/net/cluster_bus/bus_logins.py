"""Decide which bus links may carry messages, and make them log in (`gossip/login.py`). Performs I/O: timers and links.

Redis and Valkey let any peer join their bus, whatever their password. Here a node with a password *requires* the login as
soon as each of its members has logged in, and records that in nodes.conf. Until then it admits every link, so that a cluster
can be upgraded, or get its first password, one node at a time. A new node has no members to wait for.

A revoked password is treated likewise: the links that have used it are closed once no member depends on it.
"""

import asyncio
from collections.abc import Callable, Mapping

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.login import Keys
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

_REVIEW_DELAY_S = 0.02
_REVIEW_INTERVAL_S = 1.0
_REFUSAL_SHOWN_S = 15.0
"""How long INFO shows a refusal. The log has at most one in this time."""
_OTHER_SERVER_ADVICE = "Redis and Valkey and hashslot 0.7 need cluster-bus-port-protected-mode no on the other nodes"
"""Without commas, at which clients split the value of an INFO field."""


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
        self._keys: Keys | None = None
        """None after a change of the users, until the keys are needed."""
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
        if self._keys is None:
            self._keys = bus_keys.derive_keys(self._users, self._config)
        return self._keys

    @property
    def _is_wanted(self) -> bool:
        """Whether the node's settings ask for the login, and give it a password to check."""
        is_enabled = self._config.cluster_bus_port_protected_mode != "no"
        return is_enabled and bool(self.keys.accepted) and bus_keys.has_password(self._users, self._config)

    @property
    def is_required(self) -> bool:
        """Whether a new link must log in before it carries any other message."""
        return self._cluster.requires_bus_login and self._is_wanted

    def start(self) -> None:
        """Decide whether the login is required, before the first save of nodes.conf and the first link."""
        self._cluster.set_bus_login(self._is_wanted and (self.is_required or not self._list_awaited_members()))
        self._review_soon()

    def close(self) -> None:
        """Stop all timers."""
        for timer in (self._review_timer, *self._deadlines.values()):
            if timer is not None:
                timer.cancel()

    # Links ------------------------------------------------------------------------------------------------------------

    def on_open(self, link: BusConnection) -> None:
        """Start the login of the new `link`, and admit it at once unless the login is required."""
        if link.outgoing and self.keys.offered:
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
        if (answer := link.login.answer(message, self.keys)) is not None:
            link.send_login(answer)
        if link.login.is_valid(self.keys):
            self._stop_waiting(link)
            link.admit()
            if not self.is_required:
                self._review_soon()
        elif link.login.is_refused and not link.is_admitted:
            self._record_refusal(f"{link.peer} shares no password with this node. Give both the same one")
            link.transport.close()  # The peer still gets the verdict.

    def on_message_without_login(self, link: BusConnection) -> None:
        """Close `link`, whose peer has sent another message instead of the login."""
        self._record_refusal(f"{link.peer} has not logged in. Give it the cluster's password. {_OTHER_SERVER_ADVICE}")
        link.abort()

    def on_lost(self, link: BusConnection) -> None:
        """Forget the closed `link`."""
        self._stop_waiting(link)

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
        self._keys = None
        self._review_soon()

    def _review_soon(self, delay_s: float = _REVIEW_DELAY_S) -> None:
        """Make sure that `_review` runs within `delay_s`."""
        timer = self._review_timer
        if timer is None or timer.when() > self._loop.time() + delay_s:
            if timer is not None:
                timer.cancel()
            self._review_timer = self._loop.call_later(delay_s, self._review)

    def _review(self) -> None:
        """Repeat the logins that are not valid. Once those of all members are, require the login and close the others."""
        self._review_timer = None
        keys = self.keys
        outdated = [link for link in self._links.values() if link.is_admitted and not link.login.is_valid(keys)]
        for link in outdated:
            if keys.offered and link.login.tried_keys != keys and self._understands_login(link):
                link.send_login(link.login.begin(keys))
        if not self._is_wanted:
            self._set_required(False)
        elif self._list_awaited_members():
            self._review_soon(_REVIEW_INTERVAL_S)
        else:
            self._set_required(True)
            for link in outdated:
                link.abort()

    def _understands_login(self, link: BusConnection) -> bool:
        """Return whether `link` can take a login message now. Redis would apply the blank header to a known member."""
        member = self._cluster.member_of_link(link.id)
        return link.login.is_supported or (link.outgoing and member is not None and member.is_hashslot)

    def _set_required(self, is_required: bool) -> None:
        """Record in nodes.conf whether the login is required, if that has changed."""
        if is_required != self._cluster.requires_bus_login:
            self._cluster.set_bus_login(is_required)
            self._save()
            log.log(NOTICE, "Cluster bus links %s log in from now on", "must" if is_required else "need not")

    def _list_awaited_members(self) -> list[Member]:
        """Return the members that would lose contact if only links with a valid login were kept."""
        return [member for member in self._cluster.gossip.members.others() if self._lacks_login(member)]

    def _lacks_login(self, member: Member) -> bool:
        """Return whether a link of `member` is admitted without a valid login, or it has yet to show that it can log in."""
        outbound, inbound = (link and self._links.get(link.id) for link in (member.link, member.inbound_link))
        if not self._cluster.requires_bus_login and not (outbound and outbound.is_admitted):
            return True
        return any(link.is_admitted and not link.login.is_valid(self.keys) for link in (outbound, inbound) if link)

    def build_info_fields(self) -> dict[str, int | str]:
        """Return the fields of INFO cluster about the login."""
        is_exposed = not self.is_required and not self._config.tls_cluster
        fields: dict[str, int | str] = {
            "cluster_bus_requires_login": int(self.is_required),
            "cluster_bus_open": int(is_exposed and bus_keys.has_password(self._users, self._config)),
        }
        if self._is_wanted and (awaited := self._list_awaited_members()):
            fields["cluster_bus_login_waiting_for"] = " ".join(member.id for member in awaited if not member.in_handshake)
        if self._refusal and self._loop.time() - self._refused_s < _REFUSAL_SHOWN_S:
            fields["cluster_bus_refusal"] = self._refusal
        return fields
