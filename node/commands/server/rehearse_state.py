"""The subcommands of REHEARSE that save a node's state and return to it, so that each test starts from the same state.

RESET restores a baseline. The baseline's data comes from KEEP, and its configuration is the one at the first RESET, or
after BASELINE the one at startup. PIN replaces both for a while, which is how the seed data of a module's fixtures
survives the resets inside that module.

The caller sends RESET, PIN and UNPIN to every node. A primary handles its data and propagates the command, so that its
replicas handle theirs at the same point of the replication stream. Each node handles its own configuration and clients.
"""

from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from hashslot.node.clients.disconnect import disconnect_client
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.common import build_save_options, check_may_propagate
from hashslot.node.commands.server.rehearse_clock import set_clock
from hashslot.node.keyspace.database import Database, Value
from hashslot.node.keyspace.memory_accounts import IS_ESTIMATED, MemoryAccount
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import dump, dump_functions, restore
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.rehearse.baseline import BaselineConfig, BaselineData, BaselineKey, DumpedValue
from hashslot.node.rehearse.rehearse_dir import CATALOG_RESTORED
from hashslot.node.settings.config import BY_NAME, ConfigError
from hashslot.node.settings.setting_types import AnySetting, to_bytes
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.types import copy_value
from hashslot.node.types.hash import Hash
from hashslot.node.types.string import STRING_TYPES

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.state.context import Context

_FLUSH_THRESHOLD = 1000
"""With more surplus keys than this, RESET flushes the database instead of deleting them one by one."""
_REPLICA_TIMEOUT_MS = 5000
"""How long RESET waits for replicas to reset too."""
_COPIED_STRING_BYTES = 64
_LOSSLESS = SaveOptions(version=RDB_VERSION_FIELD_EXPIRY)
"""The default options would drop the expiry times of hash fields."""


def record_startup_config(node: Node) -> None:
    """Save the configuration for REHEARSE BASELINE. Call this before the node accepts clients."""
    node.baselines.startup_config = _copy_config(node)


def rehearse_baseline(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE BASELINE`: prepare a node for later resets, without undoing what its clients have done so far.

    Later, RESET and ROLLBACK return to the state at startup. The reply describes the topology, as that of RESET does.
    """
    node, baselines = ctx.node, ctx.node.baselines
    if baselines.config is None:
        baselines.initial_config = baselines.config = baselines.startup_config
    if baselines.data_ms is None:
        baselines.data_ms = ctx.now_ms
    if not _handles_data(ctx) or node.replication.must_keep_offset:
        return []
    if node.replication.is_feeding:  # CLUSTER SLOTS lists a replica only once it has received something.
        node.replication.feed(0, [b"PING"])
    return _describe_topology(node)


def rehearse_keep(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE KEEP [LOADED]`: copy all keys, functions and index definitions in memory, for RESET to restore.

    The command is propagated, so that each replica saves its own copy. LOADED first restores the index definitions that
    this node loaded at startup, because definitions from other nodes may have replaced them.
    """
    if len(args) > 2 and args[2].upper() != b"LOADED":
        raise CommandError(SYNTAX)
    check_may_propagate(ctx)
    if len(args) > 2 and ctx.node.search.catalog != ctx.node.catalog_keeper.loaded:
        ctx.node.catalog_keeper.store(ctx.node.catalog_keeper.loaded)
    _adopt_current_data(ctx, args[:2])
    baselines = ctx.node.baselines
    baselines.kept_data = baselines.data
    baselines.close_unused_accounts()
    return OK


def rehearse_pin(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE PIN`: make RESET restore the current data and configuration until UNPIN."""
    check_may_propagate(ctx)
    if not ctx.client.is_primary:
        _get_baseline_config(ctx.node)
        ctx.node.baselines.config = _copy_config(ctx.node)
    if _handles_data(ctx):
        _adopt_current_data(ctx, args)
    return OK


def rehearse_unpin(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE UNPIN`: make RESET restore the data of the last KEEP and the initial configuration again."""
    check_may_propagate(ctx)
    baselines = ctx.node.baselines
    if not ctx.client.is_primary:
        baselines.config = baselines.initial_config
    if _handles_data(ctx):
        baselines.data, baselines.clean_marker = baselines.kept_data, ()
        baselines.close_unused_accounts()
        ctx.propagate(*args)
    return OK


def rehearse_reset(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE RESET [EXCEPT client-id ...]`: end faults and pauses, close stateful clients, restore the baseline.

    A primary replies once its replicas have reset too. The reply is a list from which the caller can detect topology
    changes: the number of replicas and, in cluster mode, the current epoch, the slot map's version and the number of
    nodes. It is empty on a replica, and on an unconfirmed primary, which keeps its data. It ends with `CATALOG_RESTORED`
    if the caller must reset all nodes again.
    """
    if len(args) > 2 and args[2].upper() != b"EXCEPT":
        raise CommandError(SYNTAX)
    node, baselines = ctx.node, ctx.node.baselines
    node.cursors.delete_all()
    if not ctx.client.is_primary:
        _close_stateful_clients(ctx, {parse_integer(number) for number in args[3:]})
        node.fault_injection.clear_faults()
        node.catalog_keeper.cancel_exchanges()
        with suppress(OSError):
            node.discard_saver.delete_all()
        if node.recent_requests.is_enabled:
            node.recent_requests.restart()
            node.fault_injection.set_used(baselines.data.has_expiring_keys)  # Their TTLs must start again each time.
        if node.pause.until_ms:
            node.pause.unpause_clients()
        if node.fault_injection.directory is None:  # Otherwise the controlling program sets all nodes' clocks together.
            set_clock(ctx, ClockState())
        _restore_config(node, _get_baseline_config(node))
    if not _handles_data(ctx) or node.replication.must_keep_offset:
        return []
    reply, replicas = _describe_topology(node), len(node.replication.primary_side.online_replicas)
    if node.cluster is not None and node.search.catalog != baselines.data.catalog:
        reply.append(CATALOG_RESTORED)
    baselines.drop_checkpoint()
    baselines.data_ms = baselines.data.get_base_ms(ctx.now_ms)
    if (
        baselines.replicas_restored
        and not ctx.client.is_primary
        and _is_data_unchanged(ctx)
        and tuple(node.libraries.list_sources()) == baselines.data.functions
        and node.search.catalog == baselines.data.catalog
        and not baselines.data.has_expiring_keys
    ):
        return reply
    stream = node.replication
    if stream.is_feeding:  # Propagate first, so that replicas reset in parallel.
        stream.feed(0, [b"REHEARSE", b"RESET"])
        stream.request_acks()
    offset = stream.offset
    stream.flush()
    _restore_data(ctx, baselines.data)
    baselines.clean_marker, baselines.replicas_restored = _get_change_marker(ctx), True
    if not replicas:
        return reply
    return node.reply_gate.wait(
        offset, lambda: reply, replicas=replicas, deadline_ms=node.io.monotonic_ms() + _REPLICA_TIMEOUT_MS
    )


def _describe_topology(node: Node) -> list[Reply]:
    """Return the number of replicas and, in cluster mode, the epoch, the slot map's version and the number of nodes."""
    numbers: list[Reply] = [len(node.replication.primary_side.online_replicas)]
    if (cluster := node.cluster) is not None:
        numbers += [cluster.current_epoch, cluster.slotmap.version, len(cluster.members)]
    return numbers


def rehearse_changes(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CHANGES [NOKEYS]`: reply with what RESET would undo, so that the caller can redo it later.

    The reply holds the current time; [database, key, DUMP payload or nil, expiry time or 0] for each changed key; the
    commands that redo all other changes; and the IDs of the connected clients.
    """
    if len(args) > 2 and args[2].upper() != b"NOKEYS":
        raise CommandError(SYNTAX)
    node, baselines = ctx.node, ctx.node.baselines
    keys: list[Reply] = []
    commands = list(_list_config_changes(node, _get_baseline_config(node)))
    if len(args) == 2 and _handles_data(ctx):
        options, saved_ms = build_save_options(node.config), baselines.data_ms or 0
        for database, key in [] if _is_data_unchanged(ctx) else _find_changed_keys(ctx, baselines.data, saved_ms):
            value = database.get_mapping(key).get(key)
            keys.append([database.index, key, None if value is None else dump(value, options), database.expires.get(key, 0)])
        if tuple(node.libraries.list_sources()) != baselines.data.functions:
            commands.append(_build_function_restore(node))
        if (catalog := node.search.catalog) != baselines.data.catalog:
            commands.append([b"FT._SETCATALOG", b"%d" % catalog.version, catalog.data])
    for name, documents in node.search.list_documents().items() if _handles_data(ctx) else ():
        if len(args) > 2 or documents != baselines.data.documents.get(name):  # An RDB file does not have them.
            commands.append([b"REHEARSE", b"DOCUMENTS", name, *documents])
    return [ctx.now_ms, keys, commands, [client.id for client in node.clients.values() if client.is_application]]


def rehearse_documents(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE DOCUMENTS index [key ...]`: make these keys the index's documents, as if written in this order."""
    check_may_propagate(ctx)
    ctx.node.search.restore_documents({args[2]: args[3:]})
    ctx.propagate(*args)
    return OK


def rehearse_checkpoint(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE CHECKPOINT`: on a primary, save an in-memory copy of all keys for REHEARSE ROLLBACK."""
    baselines = ctx.node.baselines
    baselines.drop_checkpoint()
    if _handles_data(ctx):
        baselines.checkpoint = _copy_data(ctx), ctx.now_ms
    return OK


def rehearse_rollback(ctx: Context, args: Args) -> Reply:
    """Handle `REHEARSE ROLLBACK`: undo the writes since the last CHECKPOINT or RESET. Reply with the number of keys.

    The changes are propagated as ordinary commands, so replicas and the AOF need no copy of their own.
    """
    check_may_propagate(ctx)
    node, baselines = ctx.node, ctx.node.baselines
    data, saved_ms = baselines.checkpoint or (baselines.data, baselines.data_ms)
    if saved_ms is None or not _handles_data(ctx):
        raise CommandError("ERR This node has no checkpoint as a primary. Send REHEARSE CHECKPOINT before the writes.")
    with ctx.save_selection():
        changed = _find_changed_keys(ctx, data, saved_ms)
        for database, key in changed:
            ctx.select_slot(database, database.get_slot(key))
            if key in database.get_mapping(key):
                ctx.discard(key)
            node.propagator.propagate(database, [b"DEL", key])
            if saved := data.keys.get(database.index, {}).get(key):
                slot, value, ttl_ms = saved
                expiry_ms = None if ttl_ms is None else saved_ms + ttl_ms
                payload = dump(_store_copy(database, key, slot, value, expiry_ms), build_save_options(node.config))
                node.propagator.propagate(database, [b"RESTORE", key, b"%d" % (expiry_ms or 0), payload, b"ABSTTL"])
    node.expiry.update_next_field_expiry()
    if changed:
        node.search.rebuild()
    if node.search.catalog != data.catalog:  # Other shards that have the newer definitions pass them back.
        node.catalog_keeper.store(data.catalog)
    if _restore_functions(node, data):
        node.propagator.propagate_within_shard(ctx.database, _build_function_restore(node))
    node.rdb_saver.count_changes(len(changed))
    return len(changed)


# Data -----------------------------------------------------------------------------------------------------------------


def _handles_data(ctx: Context) -> bool:
    """Return whether this REHEARSE request should act on the keys. On a replica, only its primary's requests do."""
    return ctx.client.is_primary or not ctx.node.replication.is_replica


def _adopt_current_data(ctx: Context, args: Args) -> None:
    """Make the current data the baseline, and propagate the request `args` so that replicas do the same."""
    baselines = ctx.node.baselines
    baselines.drop_checkpoint()
    baselines.data, baselines.data_ms = _copy_data(ctx), ctx.now_ms
    baselines.close_unused_accounts()
    baselines.clean_marker, baselines.replicas_restored = _get_change_marker(ctx), False
    ctx.propagate(*args)


def _copy_data(ctx: Context) -> BaselineData:
    """Return a copy of all keys with their remaining TTLs, the function libraries and the search index definitions.

    It is exempt from `maxmemory` until `Baselines.close_unused_accounts` finds it unused.
    """
    node, account = ctx.node, MemoryAccount(ctx.node.memory.transfers)
    node.baselines.accounts.add(account)
    copy = _copy_without_sharing if node.config.maxmemory and not IS_ESTIMATED else copy_value
    copies: dict[int, dict[bytes, BaselineKey]] = {}
    with account:
        for database in node.databases:
            for key in list(database.keys()):
                slot, expiry_ms = database.get_slot(key), database.expires.get(key)
                ttl_ms = None if expiry_ms is None else expiry_ms - ctx.now_ms
                copies.setdefault(database.index, {})[key] = slot, copy(database.slots[slot][key]), ttl_ms
        documents = node.search.list_documents()
    base_ms = ctx.now_ms if node.fault_injection.clock.state.is_followed else None
    return BaselineData(copies, tuple(node.libraries.list_sources()), base_ms, node.search.catalog, documents, account)


def _copy_without_sharing(value: Value) -> Value | DumpedValue:
    """Return a copy of `value` that shares no memory with the native keyspace.

    Only a short or mutable string is not serialized. The keyspace may refer to the object of a long one.
    """
    is_long_bytes = type(value) is bytes and len(value) > _COPIED_STRING_BYTES
    return copy_value(value) if type(value) in STRING_TYPES and not is_long_bytes else DumpedValue(dump(value, _LOSSLESS))


def _is_unchanged(current: Value, saved: Value | DumpedValue) -> bool:
    """Return whether the `current` value of a key equals its `saved` one."""
    if isinstance(saved, DumpedValue):  # Restoring it may have changed the order of its elements.
        return (payload := dump(current, _LOSSLESS)) == saved.payload or payload == dump(restore(saved.payload), _LOSSLESS)
    return _are_values_equal([current], [saved]) or dump(current, _LOSSLESS) == dump(saved, _LOSSLESS)


def _get_change_marker(ctx: Context) -> tuple[int, ...]:
    """Return (changes since the last save, time of that save). If two results are equal, no key changed in between."""
    return ctx.node.rdb_saver.unsaved_changes + ctx.dirty, ctx.node.rdb_saver.last_save_ms


def _is_data_unchanged(ctx: Context) -> bool:
    """Return whether no command has changed a key since the data last equalled the baseline."""
    node = ctx.node
    # Under a frozen clock, two saves have the same time.
    return node.baselines.clean_marker == _get_change_marker(ctx) and not node.fault_injection.clock.state.is_frozen


def _find_changed_keys(ctx: Context, data: BaselineData, saved_ms: int) -> list[tuple[Database, bytes]]:
    """Return the keys that were added, removed or changed since `data`, whose TTLs count from `saved_ms`."""
    changed: list[tuple[Database, bytes]] = []
    for database in ctx.node.databases:
        saved_keys = data.keys.get(database.index, {})
        current_keys = database.keys()
        changed += [(database, key) for key in current_keys if key not in saved_keys]
        for key, (slot, value, ttl_ms) in saved_keys.items():
            current, expiry_ms = database.slots[slot].get(key), None if ttl_ms is None else saved_ms + ttl_ms
            if current is None or database.expires.get(key) != expiry_ms or not _is_unchanged(current, value):
                changed.append((database, key))
    return changed


def _store_copy(database: Database, key: bytes, slot: int, value: Value | DumpedValue, expiry_ms: int | None) -> Value:
    """Store a copy of `value` at `key`, replacing any current value. Return the copy."""
    for walker in database.walkers:
        walker.before_change(database, slot, key)
    copy = restore(value.payload) if isinstance(value, DumpedValue) else copy_value(value)
    database.data.store(key, slot, copy, expiry_ms)
    if type(copy) is Hash:
        database.schedule_field_expiry(key, copy)
    return copy


def _restore_data(ctx: Context, baseline: BaselineData) -> None:
    """Make this node's keys, function libraries and catalog equal to `baseline`, without propagating anything.

    Only what differs is rewritten, since most tests change little.
    """
    node, previous_position, has_stored_keys = ctx.node, (ctx.database, ctx.slot), False
    for database in node.databases:
        baseline_keys = baseline.keys.get(database.index, {})
        if len(database) > len(baseline_keys) + _FLUSH_THRESHOLD:
            node.flush_databases([database])
        current_keys = database.keys()
        for key in [key for key in current_keys if key not in baseline_keys]:
            ctx.select_slot(database, database.get_slot(key))
            ctx.discard(key)
            node.observers.notify(database, "del", key)
        slots, expires = database.slots, database.expires
        if (
            not expires
            and not baseline.has_expiring_keys
            and _are_values_equal(
                [slots[slot].get(key) for key, (slot, _, _) in baseline_keys.items()],
                [value for _, value, _ in baseline_keys.values()],
            )
        ):
            continue
        for key, (slot, value, ttl_ms) in baseline_keys.items():
            if ttl_ms is None and type(value) in (bytes, int) and key not in expires:
                current = slots[slot].get(key)
                if type(current) is type(value) and current == value:
                    continue
            _store_copy(database, key, slot, value, None if ttl_ms is None else baseline.get_base_ms(ctx.now_ms) + ttl_ms)
            has_stored_keys = True
    node.expiry.update_next_field_expiry()
    ctx.select_slot(*previous_position)
    if node.search.catalog != baseline.catalog:
        node.search.install(baseline.catalog)
    if has_stored_keys:
        node.search.rebuild()
    node.search.restore_documents(baseline.documents)
    _restore_functions(node, baseline)


def _restore_functions(node: Node, baseline: BaselineData) -> bool:
    """Make the function libraries equal to those of `baseline`. Return whether they differed."""
    if tuple(node.libraries.list_sources()) == baseline.functions:
        return False
    node.dataset.load_libraries(baseline.functions)
    return True


def _build_function_restore(node: Node) -> Args:
    """Return the command that gives a node exactly the function libraries of `node`."""
    return [
        b"FUNCTION",
        b"RESTORE",
        dump_functions(node.libraries.list_sources(), build_save_options(node.config)),
        b"FLUSH",
    ]


def _are_values_equal(current: list[Value | None], baseline: list[Value]) -> bool:
    """Return whether the `current` values equal the `baseline` values.

    May return False for equal values that would take longer to compare than to restore.
    """
    return list(map(type, current)) == list(map(type, baseline)) and _to_comparable(current) == _to_comparable(baseline)


def _to_comparable(values: Iterable[Value | None]) -> list[object]:
    """Return `values` as a list that can be compared with `==`.

    Each hash without field TTLs is replaced by its underlying storage, which compares by content. Other values are
    unchanged.
    """
    return [value.store if type(value) is Hash and value.expiries is None else value for value in values]


# Configuration and clients --------------------------------------------------------------------------------------------


def _copy_config(node: Node) -> BaselineConfig:
    """Return a copy of the settings, ACL users and cached scripts."""
    scripts = {name: script.text for name, script in node.scripts.by_name.items()}
    return BaselineConfig(dict(vars(node.config)), dict(node.users.by_name), scripts)


def _get_baseline_config(node: Node) -> BaselineConfig:
    """Return the configuration that RESET restores. The first call records the current one."""
    baselines = node.baselines
    if baselines.config is None:
        baselines.initial_config = baselines.config = _copy_config(node)
    return baselines.config


def _find_changed_settings(node: Node, baseline: BaselineConfig) -> list[AnySetting]:
    """Return the settings whose values differ from those in `baseline`."""
    current, saved = vars(node.config), baseline.settings
    if current == saved:
        return []
    return [setting for setting in BY_NAME.values() if current[setting.attribute] != saved[setting.attribute]]


def _restore_config(node: Node, baseline: BaselineConfig) -> None:
    """Undo the changes to settings, ACL users and the script cache since `baseline`, and clear the ACL log."""
    if changed := _find_changed_settings(node, baseline):
        try:
            node.config.set_many({setting.name: setting.format(baseline.settings[setting.attribute]) for setting in changed})
        except ConfigError as error:
            raise CommandError(str(error)) from None
    if node.users.by_name != baseline.users:  # ACL commands replace a user instead of mutating it.
        node.users.replace_all(baseline.users)
    node.users.log.entries.clear()
    if node.scripts.by_name.keys() != baseline.scripts.keys():
        node.scripts.flush()
        for text in baseline.scripts.values():
            node.scripts.load(text, keep=True)


def _list_config_changes(node: Node, baseline: BaselineConfig) -> Iterator[Args]:
    """Yield the commands that turn the configuration `baseline` into the current one."""
    pairs = {
        setting.name: setting.format(getattr(node.config, setting.attribute))
        for setting in _find_changed_settings(node, baseline)
    }
    if pairs:
        yield [b"CONFIG", b"SET", *(to_bytes(text) for pair in pairs.items() for text in pair)]
    for name, user in node.users.by_name.items():
        if user is not baseline.users.get(name):
            yield [b"ACL", b"SETUSER", to_bytes(name), b"reset", *bytes(user).split()]
    for name in baseline.users.keys() - node.users.by_name.keys():
        yield [b"ACL", b"DELUSER", to_bytes(name)]
    for sha, script in node.scripts.by_name.items():
        if sha not in baseline.scripts:
            yield [b"SCRIPT", b"LOAD", script.text]


def _close_stateful_clients(ctx: Context, spared: Container[int]) -> None:
    """Close the connections through which one test could affect the next, except the caller's and those in `spared`.

    Other connections stay open, so that a client that cannot reconnect keeps working.
    """
    node = ctx.node
    for client in list(node.clients.values()):
        if client is ctx.client or client.id in spared or not client.is_application:
            continue
        is_waiting = client.postponed or client.blocked_on is not None or node.blocking.is_blocked(client)
        is_listening = client.subscriptions or client.is_monitor or client.tracking is not None
        is_trickling = client.slow_path_flags & SlowPathFlags.FAULT_INJECTION
        if is_waiting or is_trickling or is_listening or client.transaction is not None or client.database.index:
            node.blocking.remove_client(client)
            disconnect_client(node.core, node.pubsub, client)
