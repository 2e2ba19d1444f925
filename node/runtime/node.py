"""Everything one node knows, without a socket, file or clock of its own.

The server (`net/server.py`) gives it time and carries out what it asks for through `NodeIO`; tests give it a clock that they
turn themselves and look at what it asked for.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from hashslot.cluster.machine import Cluster
from hashslot.cluster.slotmap import bits_of
from hashslot.gossip.ids import RandomSource, random_id
from hashslot.node.access.users import Users
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.clients.blocking import Blocking
from hashslot.node.clients.fault_injection import Rehearsal
from hashslot.node.clients.maint_notifications import Notices, Plans
from hashslot.node.clients.notifications import Notifications
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.clients.tracking import Tracking
from hashslot.node.clients.transactions import Watches
from hashslot.node.commands import FOR_TESTS, GROUPS
from hashslot.node.commands.connection.client import describe
from hashslot.node.commands.context import Context
from hashslot.node.commands.generic import migrate
from hashslot.node.engine import redirection, resp
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.context import Observer
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.executor import Executor
from hashslot.node.engine.gate import ReplyGate
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.pause import Pause
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.engine.stats import Stats
from hashslot.node.memory.key_access import AccessNotes
from hashslot.node.memory.limit import Memory
from hashslot.node.migration.jobs import Migrations
from hashslot.node.migration.key_migration import Transit
from hashslot.node.migration.setslot_batch import SlotOrders
from hashslot.node.persistence.rdb_saver import Saving
from hashslot.node.replication.state import Replication
from hashslot.node.runtime.shutdown import Closing
from hashslot.node.scripts.debug_mode import Debugging
from hashslot.node.scripts.libraries import Libraries
from hashslot.node.scripts.runner import Runner
from hashslot.node.scripts.script_cache import Scripts
from hashslot.node.settings.config import BY_NAME, Config
from hashslot.node.settings.process import DebugSwitches, Identity
from hashslot.node.settings.unsupported import answer_for
from hashslot.node.stats.command_log import CommandLog
from hashslot.node.stats.hotkeys import HotKeys
from hashslot.node.stats.latency import Latency
from hashslot.node.stats.slot_stats import SlotStats
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.text.quoting import quoted

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Meter, NodeIO
    from hashslot.node.persistence.interfaces import Progress

_EXPORTING = int(Unusual.EXPORTING)

FIELDS_PER_TURN = 10_000
"""How many fields of hashes one loop turn expires: some ten milliseconds."""

COMMANDS = CommandTable(GROUPS)
"""Every command there is; its counters are the process's, which runs one node."""


_SECRETS = frozenset(name for name, setting in BY_NAME.items() if setting.sensitive)


def without_passwords(args: Args) -> Args:
    """A request as others may see it: what AUTH and HELLO AUTH say is "(redacted)"."""
    name = args[0].lower()
    if name == b"auth":
        return [args[0]] + [b"(redacted)"] * (len(args) - 1)
    if name == b"hello" and len(args) > 4:
        shown = list(args)
        for at in range(2, len(args) - 2):
            if args[at].lower() == b"auth":
                shown[at + 1 : at + 3] = [b"(redacted)"] * 2
                break
        return shown
    if name == b"acl" and len(args) > 2 and args[1].lower() == b"setuser":
        return args[:2] + [b"(redacted)"] * (len(args) - 2)
    if name == b"config" and len(args) > 3 and args[1].lower() == b"set":
        secret = [word.decode("latin-1").lower() in _SECRETS for word in args[2::2]]
        return args[:2] + [b"(redacted)" if at % 2 and secret[at // 2] else arg for at, arg in enumerate(args[2:])]
    if name == b"migrate":
        return migrate.without_passwords(args)
    return args


def _commands(config: Config) -> CommandTable:
    """As this configuration has them."""
    table = CommandTable([*GROUPS, *FOR_TESTS]) if config.enable_rehearse_command else COMMANDS
    return table.renamed(config.renamed_commands)


class Node:
    """One server. Handlers reach it as `ctx.node`.

    cluster: None for a standalone server. unusual: the sum of `Unusual` reasons that hold for every client.
    """

    def __init__(
        self,
        config: Config,
        io: NodeIO,
        random: RandomSource,
        now_ms: int,
        *,
        cluster: Cluster | None = None,
        identity: Identity | None = None,
    ) -> None:
        self.config = config
        self.io = io
        self.random = random
        self.cluster = cluster
        self.clustered = cluster is not None
        self.identity = identity or Identity(run_id=random_id(random))
        self.started_ms = now_ms
        self.commands = _commands(config)
        self.stats = Stats()
        self.gate = ReplyGate()
        self.pause = Pause()
        self.debug = DebugSwitches()
        self.databases = [Database(one, self.clustered, config) for one in range(1 if self.clustered else config.databases)]
        self.clients: dict[int, Client] = {}
        self.monitors: dict[int, Client] = {}
        self.observers: list[Observer] = []
        self.meters: list[Meter] = []
        self._unit: list[tuple[int, Args]] | None = None
        self.users = Users(self)
        self.watches = Watches(self)
        self.blocking = Blocking(self)
        self.transit = Transit(self)
        self.slot_orders = SlotOrders(self)
        self.rehearsal = Rehearsal(self)
        self.pubsub = PubSub(self)
        self.tracking = Tracking(self)
        self.notices = Notices(self)
        self._slots_known: tuple[int, str] = (-1, "")
        self.next_client_id = 1
        self.unusual = 0
        self.dirty = 0
        """Changes since the last save (INFO rdb_changes_since_last_save)."""
        self.last_save_ms = now_ms
        self.closing = Closing(self)
        self.saving = Saving(self)
        self.loading: Progress | None = None
        """The data is being loaded from disk: `Unusual.LOADING`."""
        self.replication = Replication(self)
        self.aof = AppendOnlyFile(self)
        self.myself = Client(0, self.databases[0], now_ms)
        """Stands for the node itself where it acts on its own: active expiry, DEBUG."""
        self.context = Context(self, self.myself, self.databases[0])
        self.context.now_ms = now_ms
        self.fields_due_ms = LLONG_MAX
        """When there may next be an expired field in a hash, in unix ms: nobody looks before that."""
        self.notifications = Notifications(self)
        self.access = AccessNotes(self)
        self.slot_stats = SlotStats(self)
        self.migrations = Migrations(self)
        self.memory = Memory(self)
        self.command_log = CommandLog(self, without_passwords)
        self.latency = Latency(self)
        self.hotkeys = HotKeys(self)
        self.executor = Executor(self)
        self.silent = False
        """Replicas are not told what is written now (redis.set_repl)."""
        self.runner = Runner(self)
        self.debugging = Debugging(self)
        self.scripts, self.libraries = Scripts(self.runner, self.stats), Libraries(self.runner)
        answer_for(config)

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def now_ms(self) -> int:
        """Unix time in ms of this loop turn."""
        return self.context.now_ms

    def set_time(self, now_ms: int) -> None:
        """A new loop turn begins."""
        self.context.now_ms = now_ms
        if now_ms >= self.fields_due_ms:
            self.expire_fields()

    def time_out_clients(self) -> None:
        """Somebody's time to wait may be over."""
        self.blocking.tick(self.io.clock_ms())

    # Clients ------------------------------------------------------------------------------------------------------

    def new_client(self) -> Client:
        """A client that has just connected, registered under the next id."""
        client = Client(self.next_client_id, self.databases[0], self.now_ms)
        self.next_client_id += 1
        self.users.welcome(client)
        self.clients[client.id] = client
        return client

    def forget_client(self, client: Client) -> None:
        """The connection is gone."""
        self.clients.pop(client.id, None)
        self.watches.end(client)
        self.blocking.forget(client)
        self.pubsub.forget(client)
        self.tracking.stop(client)
        self.notices.stop(client)
        self.stop_monitoring(client)
        self.gate.replica_gone(client.id)
        self.migrations.client_gone(client)

    def describe(self, client: Client) -> str:
        """As CLIENT LIST shows it."""
        return describe(client, self.now_ms, self.commands)

    def stop_monitoring(self, client: Client) -> None:
        """This client shall not see requests any more (RESET, or it is gone)."""
        client.is_monitor = False
        self.monitors.pop(client.id, None)
        self.mark(Unusual.MONITORED, bool(self.monitors))

    def mark(self, why: Unusual, holds: bool) -> None:
        """Set or clear one reason for every client to take the slow way."""
        self.unusual = self.unusual | int(why) if holds else self.unusual & ~int(why)

    def run(self, client: Client, args: Args) -> resp.Reply:
        """Execute one request outside of a connection's chunk: errors come as CommandError values, not raised."""
        try:
            return self.executor.execute(client, args)
        except CommandError as error:
            self.stats.error(error.code)
            return error

    def monitor(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Show a request to those who sent MONITOR."""
        seconds, ms = divmod(self.now_ms, 1000)
        shown = b" ".join(quoted(arg) for arg in without_passwords(args))
        address = f"unix:{self.config.unixsocket}" if client.unix else client.address
        if from_script:
            address = "lua"
        line = b"%d.%06d [%d %b] %b" % (seconds, ms * 1000, client.database.index, address.encode(), shown)
        resets = args[0].lower() == b"reset"  # Who ends watching so does not see it.
        for watcher in self.monitors.values():
            if not (resets and watcher is client):
                watcher.send(b"+%b\r\n" % line)

    # Pausing ------------------------------------------------------------------------------------------------------

    def pause_clients(self, until_ms: int, only_writes: bool) -> None:
        """CLIENT PAUSE: a longer or stricter pause that is already on stays."""
        pause = self.pause
        if pause.until_ms > self.now_ms:
            until_ms = max(until_ms, pause.until_ms)
            only_writes = only_writes and pause.only_writes
        self.pause.until_ms, self.pause.only_writes = until_ms, only_writes
        self.mark(Unusual.PAUSED, True)
        self.notices.look()

    def unpause_clients(self) -> None:
        """CLIENT UNPAUSE, or the time is over."""
        self.pause.until_ms = 0
        self._resume()

    def pause_for_failover(self, until_ms: int) -> None:
        """Until then no write comes in, whatever CLIENT says, and the replication stream stands still; 0 ends it."""
        self.pause.failover_until_ms = until_ms
        if until_ms:
            self.mark(Unusual.PAUSED, True)
            self.notices.look()
        else:
            self._resume()

    def pause_while_uncovered(self, uncovered: bool) -> None:
        """Let no write in while those before wait for their cover: whoever waits here may still be told that nothing was
        done."""
        self.pause.uncovered = uncovered
        if uncovered:
            self.mark(Unusual.PAUSED, True)
        else:
            self._resume()

    def pause_but_for(self, client: Client | None) -> None:
        """Serve this client alone (REHEARSE CUT); None: everybody again."""
        self.pause.admitted = 0 if client is None else client.id
        self._resume()

    def end_pauses(self) -> None:
        """End what is over by now."""
        if self.pause.drop_expired(self.now_ms, self.io.steady_ms()):
            self._resume()

    def _resume(self) -> None:
        self.mark(Unusual.PAUSED, self.pause.is_on)
        self.io.resume_clients()

    @property
    def plans(self) -> Plans:
        """What is about to happen to what clients talk to here."""
        hands_over = self.pause.failover_until_ms > 0 or self.closing.waits or self.closing.ended
        if self.cluster is None:
            following = self.replication.following
            primary = None if following is None else (following.host, following.port)
            return Plans(0, hands_over, primary, following is not None and following.state == "sync")
        slotmap, own = self.cluster.slotmap, self.cluster.slotmap.bits(self.cluster.myself.id)
        return Plans(own if hands_over else own & (bits_of(slotmap.migrating) | self.migrations.leaving))

    # Data ---------------------------------------------------------------------------------------------------------

    def route(
        self, client: Client, command: Command, keys: Sequence[bytes], slot: int, *, asking: bool
    ) -> None:
        """Return when a request for a slot that is not simply served may be served here all the same.

        CommandError otherwise: MOVED, ASK, TRYAGAIN or CLUSTERDOWN.
        """
        redirection.check(self, client, command, keys, slot, asking=asking)

    def may_expire(self) -> bool:
        """Whether this node decides itself that keys are gone: not while others do, nor while writes are paused."""
        stands_still = Unusual.PAUSED | Unusual.LOADING | Unusual.BUSY
        return not self.is_told_what_expires and not self.unusual & stands_still and not self.migrations.held

    @property
    def is_told_what_expires(self) -> bool:
        """Whether others decide that keys are gone: the primary, or who copies another server's data."""
        return bool(self.unusual & Unusual.REPLICA) or self.config.import_mode

    @property
    def propagates(self) -> bool:
        """Whether anybody wants to hear of changes: replicas, files."""
        return self.replication.feeding or self.unusual & _EXPORTING != 0

    def propagate(self, database: Database, args: Args) -> None:
        """Append a command to the replication stream, and to those of slots that are on their way elsewhere."""
        if self.migrations.exporting:
            self.migrations.feed(self.context.slot, args)
        if self.silent:
            return
        if self._unit is not None:
            self._unit.append((database.index, args))
        elif self.replication.feeding:
            self.replication.feed(database.index, args)

    @contextmanager
    def one_unit(self) -> Iterator[None]:
        """What is propagated meanwhile takes effect as a whole elsewhere too: several commands go between MULTI and EXEC."""
        if self._unit is not None or not self.replication.feeding:
            yield
            return
        unit = self._unit = []
        try:
            yield
        finally:
            self._unit = None
            self.replication.feed_unit(unit)

    def observe(self, database: Database, event: str, key: bytes) -> None:
        """Tell observers of a change."""
        for observer in self.observers:
            observer.changed(database, event, key)

    def expire_fields(self) -> None:
        """Remove the fields of hashes whose time has come, at the start of a loop turn: so nobody ever sees them.

        Not on a replica, whose primary says HDEL, and at most so many in a turn; the others go in the next ones.
        """
        if not self.may_expire():
            return
        context, left = self.context, FIELDS_PER_TURN
        context.client = self.myself
        for database in self.databases:
            while left > 0 and (found := database.next_expiring(self.now_ms)) is not None:
                key, value = found
                context.point_at(database, database.slot_of(key))
                if context.write(key) is None:
                    continue
                gone = value.expire_due(self.now_ms, left)
                left -= len(gone)
                self.stats.expired_subkeys += len(gone)
                self.stats.expired_subkeys_active += len(gone)
                if gone:
                    self.propagate(database, [b"HDEL", key, *gone])
                    self.observe(database, "hexpired", key)
                    context.tell_fields("hexpired", key, gone)
                if not value.is_empty:
                    database.track_fields(key, value)
                else:
                    context.discard(key)
                    self.observe(database, "del", key)
        self.note_field_deadlines()

    def note_field_deadlines(self) -> None:
        """Databases were loaded, or fields removed: find out when there may next be an expired field."""
        due = [database.fields_due_ms for database in self.databases]
        self.fields_due_ms = min((ms for ms in due if ms is not None), default=LLONG_MAX)

    def sweep_expired(self, visits_max: int) -> int:
        """Active expiry: look at the next keys that have a deadline. Returns how many were removed."""
        removed = 0
        self.note_field_deadlines()
        if not self.may_expire() or not self.debug.active_expire:
            return 0
        context = self.context
        context.client = self.myself
        for database in self.databases:
            if not database.expires:
                continue
            for key in database.data.expired(self.now_ms, visits_max):
                slot = database.slot_of(key)
                if slot not in database.hidden:
                    context.point_at(database, slot)
                    context.expire(key)
                    removed += 1
        self.stats.expired_keys_active += removed
        return removed

    def drop_slots(self, slots: Sequence[int]) -> None:
        """Remove all keys of slots that another node owns now, little by little; nobody sees them any more."""
        self.migrations.cleaner.clean(slots)

    def deliver(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """A peer's pub/sub message: for the subscribers of this node."""
        self.pubsub.publish(channel, message, sharded)

    def spread(self, channel: bytes, message: bytes, sharded: bool) -> None:
        """Let the cluster's other nodes hand a pub/sub message to their subscribers."""
        if self.cluster is not None:
            self.io.carry_out(self.cluster.publish(channel, message, sharded))

    def slots_changed(self) -> None:
        """Slots may have other owners now: who listens to shard channels of those that left this shard is told so, who
        waits for a key there is sent after it, and what was counted of them is forgotten."""
        cluster = self.cluster
        if cluster is None:
            return
        head = cluster.shard_head(cluster.myself)
        known = (cluster.slotmap.version, head.id)
        if known == self._slots_known:
            if self.migrations.awaits_answers:
                self.migrations.owners_changed()
            return
        self._slots_known = known
        if self.pubsub.shard_channels or self.tracking.clients:
            for one in (self.pubsub, self.tracking):
                one.keep_slots(lambda slot: cluster.owner(slot) is head)
        self.slot_stats.keep(cluster.slotmap.bits(head.id))
        self.blocking.slots_changed()
        self.notices.look()
        self.migrations.owners_changed()

    def flush(self, databases: Sequence[Database]) -> int:
        """Drop all keys of these databases, which are freed little by little. Returns how many there were."""
        count = 0
        for database in databases:
            count += len(database)
            for observer in self.observers:
                observer.replaced(database, None)
            self.migrations.flushed()
            self.memory.drop(database)
        self.tracking.forget_all()
        context = self.context
        context.point_at(context.database, context.slot)  # so that it no longer holds what was dropped
        return count
