"""Requests that wait since somebody asked for it: CLIENT PAUSE, a manual failover, writes that are not covered, a test that
cuts this node off."""

from __future__ import annotations

from msgspec import Struct

from hashslot.node.engine.client import Client
from hashslot.node.engine.registry import Command, Flag


class PauseState(Struct):
    """CLIENT PAUSE: until when, and whether only writes wait; a manual failover's own pause of writes; and whether they wait
    since those before are not covered (`cluster/contact.py`). admitted: the id of the only client that is served while a
    test has cut this node off.

    Times are unix ms, the failover's those of `NodeIO.steady_ms`; 0 while there is no such pause. None ends another.
    """

    until_ms: int = 0
    only_writes: bool = False
    failover_until_ms: int = 0
    writes_unconfirmed: bool = False
    admitted_client_id: int = 0

    @property
    def is_active(self) -> bool:
        """Whether anything waits."""
        return self.until_ms > 0 or self.failover_until_ms > 0 or self.writes_unconfirmed or self.admitted_client_id > 0

    @property
    def pauses_replication(self) -> bool:
        """Whether a replica must not apply what its primary sends: CLIENT PAUSE, of either kind, holds writes of anybody."""
        return self.until_ms > 0

    def drop_expired(self, now_ms: int, steady_ms: int) -> bool:
        """Forget what is over; whether anything was."""
        over = False
        if self.until_ms and now_ms >= self.until_ms:
            self.until_ms, over = 0, True
        if self.failover_until_ms and steady_ms >= self.failover_until_ms:
            self.failover_until_ms, over = 0, True
        return over

    def should_postpone(self, client: Client, command: Command, flags: int) -> bool:
        """Whether this request has to wait. flags: the command's, EXEC's by what it runs. Replicas are never held up; the
        primary's stream waits by `holds_stream`."""
        if client.is_primary or client.is_replica:
            return False
        if self.admitted_client_id:
            return client.id != self.admitted_client_id
        if command.name in ("client|pause", "client|unpause", "replconf", "psync"):
            return False
        return (self.until_ms > 0 and not self.only_writes) or bool(flags & (Flag.WRITE | Flag.MAY_REPLICATE))
