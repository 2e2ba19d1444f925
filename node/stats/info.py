"""INFO: build each section, with the field names and order of Redis 7.2. Performs I/O: reads process statistics.

Fields for features that hashslot lacks, such as fork-based saving, have the values of a server that does not use them.
"""

from __future__ import annotations

import os
import platform
import sys
from collections.abc import Callable, Iterable
from itertools import islice
from typing import TYPE_CHECKING

from hashslot.node.engine.choice import FALLBACK_REASON
from hashslot.node.memory.process import read_total_memory_bytes
from hashslot.node.memory.report import build_memory_report
from hashslot.node.runtime.version import HASHSLOT_VERSION, MODULES_SINCE, is_later
from hashslot.node.settings.compound_types import format_trimmed_float

try:
    import resource
except ImportError:  # Windows
    resource = None  # type: ignore[assignment]

if TYPE_CHECKING:
    from hashslot.node.aof.append_only_file import AppendOnlyFile
    from hashslot.node.runtime.node import Node

InfoFields = dict[str, object]
"""Values by field name. A value of None prints the name alone as the whole line."""
_TTL_SAMPLES = 32
_SECONDS_PER_DAY = 86400


def format_human_size(size: int) -> str:
    """Format a byte count with two decimals and a unit, such as "1.50M" (Redis's `bytesToHuman`)."""
    if size < 1024:
        return f"{size}B"
    amount = float(size)
    for unit in "KMGTP":
        amount /= 1024
        if amount < 1024 or unit == "P":
            break
    return f"{amount:.2f}{unit}"


_ENGINE: InfoFields = {"engine": "python", "engine_reason": FALLBACK_REASON} if FALLBACK_REASON else {"engine": "native"}


def _build_server_section(node: Node) -> InfoFields:
    """Return the fields of INFO server: versions, process, port, uptime and listeners."""
    identity, config = node.identity, node.config
    uptime_s = (node.now_ms - node.started_ms) // 1000
    system = platform.uname()
    return {
        "redis_version": node.redis_release,
        "server_name": "hashslot",
        "hashslot_version": HASHSLOT_VERSION,
        **_ENGINE,
        "redis_git_sha1": "00000000",
        "redis_git_dirty": 0,
        "redis_build_id": "0",
        "redis_mode": "cluster" if node.clustered else "standalone",
        "os": f"{system.system} {system.release} {system.machine}",
        "arch_bits": 64 if sys.maxsize > 1 << 32 else 32,
        "monotonic_clock": "POSIX clock_gettime",
        "multiplexing_api": "asyncio",
        "atomicvar_api": "none",
        "gcc_version": "0.0.0",
        "python_version": platform.python_version(),
        "process_id": identity.pid or os.getpid(),
        "process_supervised": identity.supervisor or "no",
        "run_id": identity.run_id,
        "tcp_port": config.port or config.tls_port,
        "server_time_usec": node.now_ms * 1000,
        "uptime_in_seconds": uptime_s,
        "uptime_in_days": uptime_s // _SECONDS_PER_DAY,
        "hz": config.hz,
        "configured_hz": config.hz,
        "lru_clock": node.now_ms // 1000 & (1 << 24) - 1,
        "executable": identity.executable,
        "config_file": identity.config_file,
        "io_threads_active": 0,
        "availability_zone": config.availability_zone,
        **({"shutdown_in_milliseconds": node.shutdown.remaining_ms} if node.shutdown.is_pending else {}),
        **_build_listener_fields(node),
    }


def _build_listener_fields(node: Node) -> InfoFields:
    """Return the `listenerN` fields for the TCP, Unix and TLS listeners, as in Redis 7.2."""
    config = node.config
    addresses = "".join(f"bind={address}," for address in config.bind)
    kinds = (
        f"name=tcp,{addresses}port={config.port}" if config.port else "",
        f"name=unix,bind={config.unixsocket}" if config.unixsocket else "",
        f"name=tls,{addresses}port={config.tls_port}" if config.tls_port else "",
    )
    return {f"listener{number}": description for number, description in enumerate(kinds) if description}


def _build_clients_section(node: Node) -> InfoFields:
    """Return the fields of INFO clients: counts of connected, blocked and tracking clients, and the pause state."""
    clients = [client for client in node.clients.values() if not client.is_replica or client.is_monitor]
    return {
        "connected_clients": len(clients),
        "cluster_connections": len(node.io.list_bus_links()) if node.clustered else 0,
        "maxclients": node.config.maxclients,
        "client_recent_max_input_buffer": max((client.query_bytes for client in clients), default=0),
        "client_recent_max_output_buffer": max((client.output_bytes for client in clients), default=0),
        "blocked_clients": sum(client.blocked_on is not None or client.postponed for client in clients),
        "tracking_clients": len(node.tracking.clients),
        "pubsub_clients": sum(bool(client.subscriptions) for client in clients),
        "watching_clients": sum(client.transaction is not None and bool(client.transaction.watched) for client in clients),
        "clients_in_timeout_table": node.blocking.timeout_count,
        "total_watched_keys": len(
            {key for client in clients if (transaction := client.transaction) for key in transaction.watched}
        ),
        "total_blocking_keys": node.blocking.key_count,
        "total_blocking_keys_on_nokey": node.blocking.deletable_key_count,
        **_build_pause_fields(node),
    }


def _build_pause_fields(node: Node) -> InfoFields:
    """Return the `paused_*` fields of INFO clients: why clients are paused, which commands, and for how long."""
    pause = node.pause
    reason = "none"
    if pause.is_active:
        reason = (
            "shutdown_in_progress"
            if node.shutdown.is_pending
            else "client_pause"
            if pause.until_ms
            else "failover_in_progress"
        )
    return {
        "paused_reason": reason,
        "paused_actions": "none" if reason == "none" else "all" if pause.until_ms and not pause.only_writes else "write",
        "paused_timeout_milliseconds": max(0, pause.until_ms - node.now_ms),
    }


def _build_memory_section(node: Node) -> InfoFields:
    """Return the fields of INFO memory: used, peak and resident memory, and the shares of scripts, clients and buffers."""
    usage, config, total = build_memory_report(node), node.config, read_total_memory_bytes()
    lua, library_bytes = node.script_runner.memory_used, sum(map(len, node.libraries.list_sources()))
    functions_vm = node.libraries.vm_bytes
    script_bytes = sum(len(script.text) for script in node.scripts.by_name.values())
    active = usage.used + usage.idle
    return {
        **_build_size_fields("used_memory", usage.used),
        **_build_size_fields("used_memory_rss", usage.resident),
        **_build_size_fields("used_memory_peak", usage.peak),
        "used_memory_peak_time": node.memory.peak_ms // 1000,
        "used_memory_peak_perc": f"{usage.peak_percent:.2f}%",
        "used_memory_overhead": usage.overhead,
        "used_memory_startup": usage.startup,
        "used_memory_dataset": usage.dataset,
        "used_memory_dataset_perc": f"{usage.dataset_percent:.2f}%",
        "allocator_allocated": usage.used,
        "allocator_active": active,
        "allocator_resident": usage.resident,
        **_build_size_fields("total_system_memory", total),
        "used_memory_lua": lua - functions_vm,
        "used_memory_vm_eval": lua - functions_vm,
        "used_memory_lua_human": format_human_size(lua - functions_vm),
        "used_memory_scripts_eval": script_bytes,
        "number_of_cached_scripts": len(node.scripts.by_name),
        "number_of_functions": node.libraries.functions_count,
        "number_of_libraries": len(node.libraries.by_name),
        "used_memory_vm_functions": functions_vm,
        **_build_size_fields("used_memory_vm_total", lua),
        "used_memory_functions": library_bytes,
        **_build_size_fields("used_memory_scripts", script_bytes + library_bytes),
        **_build_size_fields("maxmemory", config.maxmemory),
        "maxmemory_policy": config.maxmemory_policy,
        **_build_ratio_fields("allocator_frag", active, usage.used),
        **_build_ratio_fields("allocator_rss", usage.resident, active),
        **_build_ratio_fields("rss_overhead", usage.resident, usage.resident),
        **_build_ratio_fields("mem_fragmentation", usage.resident, usage.used),
        "mem_not_counted_for_evict": usage.uncounted,
        "mem_replication_backlog": usage.backlog,
        "mem_total_replication_buffers": usage.backlog + usage.replicas,
        "mem_clients_slaves": usage.replicas,
        "mem_clients_normal": usage.clients,
        "mem_cluster_links": sum(link.send_buffer_allocated for link in node.io.list_bus_links()),
        "mem_aof_buffer": node.aof.writer.queued,
        "mem_allocator": node.memory.accounting.allocator_name,
        "active_defrag_running": 0,
        "lazyfree_pending_objects": int(node.io.is_freeing()),
        "lazyfreed_objects": node.stats.lazyfreed_objects,
    }


def _build_size_fields(name: str, size: int) -> InfoFields:
    """Return the fields `name` and `name_human` for a size in bytes."""
    return {name: size, f"{name}_human": format_human_size(size)}


def _build_ratio_fields(name: str, more: int, less: int) -> InfoFields:
    """Return two INFO fields: `<name>_ratio`, which is `more` / `less`, and `<name>_bytes`, which is `more` - `less`."""
    return {f"{name}_ratio": f"{more / max(1, less):.2f}", f"{name}_bytes": more - less}


def _build_persistence_section(node: Node) -> InfoFields:
    """Return the fields of INFO persistence: the state of loading, of RDB saves and of the AOF."""
    saving, loading, aof = node.rdb_saver, node.loading.progress, node.aof
    replica_side = node.replication.replica_side
    rewriting_s = -1 if aof.current_rewrite is None else (node.now_ms - aof.current_rewrite.started_ms) // 1000
    since_s, written, total = saving.progress(node.now_ms)
    return {
        "loading": int(loading is not None),
        "async_loading": int(replica_side is not None and replica_side.is_loading),
        "current_cow_peak": 0,
        "current_cow_size": 0,
        "current_cow_size_age": 0,
        "current_fork_perc": f"{100 * written / total if total else 0:.2f}",
        "current_save_keys_processed": written,
        "current_save_keys_total": total,
        "rdb_changes_since_last_save": node.rdb_saver.unsaved_changes,
        "rdb_bgsave_in_progress": int(saving.in_progress),
        "rdb_last_save_time": node.rdb_saver.last_save_ms // 1000,
        "rdb_last_bgsave_status": "ok" if saving.last_ok else "err",
        "rdb_last_bgsave_time_sec": saving.last_duration_s,
        "rdb_current_bgsave_time_sec": since_s,
        "rdb_saves": saving.saves,
        "rdb_saves_consecutive_failures": saving.consecutive_failures,
        "rdb_last_cow_size": 0,
        "rdb_last_load_keys_expired": saving.loaded_expired,
        "rdb_last_load_keys_loaded": saving.loaded_keys,
        "aof_enabled": int(aof.is_enabled),
        "aof_rewrite_in_progress": int(aof.current_rewrite is not None),
        "aof_rewrite_scheduled": int(aof.rewrite_scheduled),
        "aof_last_rewrite_time_sec": aof.last_rewrite_duration_s,
        "aof_current_rewrite_time_sec": rewriting_s,
        "aof_last_bgrewrite_status": "ok" if aof.last_rewrite_ok else "err",
        "aof_rewrites": aof.rewrites,
        "aof_rewrites_consecutive_failures": aof.consecutive_failures,
        "aof_last_write_status": "err" if aof.write_error else "ok",
        "aof_last_cow_size": 0,
        "module_fork_in_progress": 0,
        "module_fork_last_cow_size": 0,
        **(_build_aof_fields(aof) if aof.is_enabled else {}),
        **(loading.info(node.now_ms) if loading is not None else {}),
    }


def _build_aof_fields(aof: AppendOnlyFile) -> InfoFields:
    """Return the persistence fields that appear only while the AOF is enabled."""
    return {
        "aof_current_size": aof.size,
        "aof_base_size": aof.base_size,
        "aof_pending_rewrite": int(aof.rewrite_scheduled),
        "aof_buffer_length": aof.writer.queued,
        "aof_pending_bio_fsync": int(aof.writer.is_syncing),
        "aof_delayed_fsync": aof.writer.delayed_fsyncs,
    }


def _build_slot_migration_fields(node: Node) -> InfoFields:
    """Return Valkey 9's INFO fields for the bytes imported and exported by slot migrations, or {} if there was no job."""
    migrations = node.migrations
    if not migrations.jobs:
        return {}
    return {
        "total_net_cluster_slot_import_bytes": migrations.import_bytes,
        "total_net_cluster_slot_export_bytes": migrations.export_bytes,
    }


_DENIED = {
    "auth": "auth", "cmd": "command", "key": "key", "channel": "channel", "tls_cert": "tls-cert", "db": "database",
}  # fmt: skip
"""The ACL LOG reason behind each `acl_access_denied_*` field."""


def _build_stats_section(node: Node) -> InfoFields:
    """Return the fields of INFO stats: counters of connections, commands, traffic, expiry, eviction and errors."""
    stats, slow = node.stats, node.command_log.slow
    exceeded_ms, exceeded_now_ms = node.memory.get_exceeded_times_ms()
    return {
        "total_connections_received": stats.connections_received,
        "total_commands_processed": node.commands.count_calls(),
        "instantaneous_ops_per_sec": int(stats.ops.per_second),
        "total_net_input_bytes": stats.net_input_bytes,
        "total_net_output_bytes": stats.net_output_bytes,
        "total_net_repl_input_bytes": stats.net_repl_input_bytes,
        "total_net_repl_output_bytes": stats.net_repl_output_bytes,
        **_build_slot_migration_fields(node),
        "instantaneous_input_kbps": f"{stats.input_rate.per_second / 1024:.2f}",
        "instantaneous_output_kbps": f"{stats.output_rate.per_second / 1024:.2f}",
        "instantaneous_input_repl_kbps": f"{stats.repl_input_rate.per_second / 1024:.2f}",
        "instantaneous_output_repl_kbps": f"{stats.repl_output_rate.per_second / 1024:.2f}",
        "rejected_connections": stats.rejected_connections,
        "sync_full": stats.sync_full,
        "sync_partial_ok": stats.sync_partial_ok,
        "sync_partial_err": stats.sync_partial_err,
        "expired_subkeys": stats.expired_subkeys,
        "expired_subkeys_active": stats.expired_subkeys_active,
        "expired_keys": stats.expired_keys,
        "expired_keys_active": stats.expired_keys_active,
        "expired_stale_perc": "0.00",
        "expired_time_cap_reached_count": stats.expired_time_cap_reached,
        "expire_cycle_cpu_milliseconds": stats.active_expire_cycle_usec // 1000,
        "evicted_keys": stats.evicted_keys,
        "evicted_clients": stats.evicted_clients,
        "evicted_scripts": stats.evicted_scripts,
        "total_eviction_exceeded_time": exceeded_ms,
        "current_eviction_exceeded_time": exceeded_now_ms,
        "keyspace_hits": stats.keyspace_hits,
        "keyspace_misses": stats.keyspace_misses,
        "pubsub_channels": len(node.pubsub.channels),
        "pubsub_patterns": len(node.pubsub.patterns),
        "pubsubshard_channels": len(node.pubsub.shard_channels),
        "latest_fork_usec": stats.latest_fork_usec,
        "total_forks": stats.total_forks,
        "migrate_cached_sockets": node.key_transit.cached_sockets,
        "slave_expires_tracked_keys": 0,
        "active_defrag_hits": 0,
        "active_defrag_misses": 0,
        "active_defrag_key_hits": 0,
        "active_defrag_key_misses": 0,
        "total_active_defrag_time": 0,
        "current_active_defrag_time": 0,
        "tracking_total_keys": len(node.tracking.keys.readers),
        "tracking_total_items": node.tracking.keys.pair_count,
        "tracking_total_prefixes": len(node.tracking.prefixes.listeners),
        "unexpected_error_replies": stats.unexpected_error_replies,
        "total_error_replies": stats.total_error_replies,
        "dump_payload_sanitizations": 0,
        "total_reads_processed": stats.total_reads_processed,
        "total_writes_processed": stats.total_writes_processed,
        "io_threaded_reads_processed": 0,
        "io_threaded_writes_processed": 0,
        "client_query_buffer_limit_disconnections": stats.query_buffer_limit_disconnections,
        "client_output_buffer_limit_disconnections": stats.output_buffer_limit_disconnections,
        "reply_buffer_shrinks": 0,
        "reply_buffer_expands": 0,
        **_build_event_loop_fields(node),
        "slowlog_commands_count": slow.count,
        "slowlog_commands_time_ms_max": f"{slow.worst / 1000:.2f}",
        "slowlog_commands_time_ms_sum": f"{slow.total / 1000:.2f}",
        **{f"acl_access_denied_{name}": stats.denied.get(reason, 0) for name, reason in _DENIED.items()},
    }


def _build_event_loop_fields(node: Node) -> InfoFields:
    """Return the `eventloop_*` fields. With the Python engine, each chunk read from a client counts as one cycle."""
    stats, commands_ns = node.stats, node.commands.sum_duration_ns()
    cycles, cycles_ns = stats.event_loop_cycles or stats.total_reads_processed, stats.event_loop_ns or commands_ns
    cycles_per_second = stats.event_loop_cycle_rate.per_second
    return {
        "eventloop_cycles": cycles,
        "eventloop_duration_sum": cycles_ns // 1000,
        "eventloop_duration_cmd_sum": commands_ns // 1000,
        "instantaneous_eventloop_cycles_per_sec": int(cycles_per_second),
        "instantaneous_eventloop_duration_usec": int(stats.event_loop_ns_rate.per_second / cycles_per_second / 1000)
        if cycles_per_second
        else 0,
    }


def _build_replication_section(node: Node) -> InfoFields:
    """Return the fields of INFO replication: the node's role, its primary or replicas, and its offsets."""
    return dict(node.replication.info())


def _build_cpu_section(node: Node) -> InfoFields:
    """Return the fields of INFO cpu: the user and system CPU seconds used so far."""
    if resource is None:
        times = os.times()
        return {"used_cpu_sys": f"{times.system:.6f}", "used_cpu_user": f"{times.user:.6f}"}
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    thread = resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF))
    return {
        "used_cpu_sys": f"{own.ru_stime:.6f}",
        "used_cpu_user": f"{own.ru_utime:.6f}",
        "used_cpu_sys_children": f"{children.ru_stime:.6f}",
        "used_cpu_user_children": f"{children.ru_utime:.6f}",
        "used_cpu_sys_main_thread": f"{thread.ru_stime:.6f}",
        "used_cpu_user_main_thread": f"{thread.ru_utime:.6f}",
    }


def _build_hotkeys_section(node: Node) -> InfoFields:
    """Return the fields of INFO hotkeys: whether HOTKEYS is tracking, and the CPU time measured. Empty without results."""
    return node.hotkeys.build_info_fields()


MODULES = {"ReJSON": 20800, "bf": 20800, "vectorset": 1}
"""The modules whose commands are built in, with the names that tools look for and the equivalent versions."""


def _get_modules(node: Node) -> dict[str, int]:
    """Return `MODULES`, or none if the node emulates a version without them."""
    return {} if is_later(MODULES_SINCE, node.commands.version) else MODULES


def list_modules(node: Node) -> list[dict[bytes, object]]:
    """Return the built-in modules in the format of MODULE LIST and HELLO."""
    return [
        {b"name": name.encode(), b"ver": version, b"path": b"", b"args": []} for name, version in _get_modules(node).items()
    ]


def _build_modules_section(node: Node) -> InfoFields:
    """Return the contents of INFO modules: one `module:name=...` line per built-in module.

    Each line is a key of the result. Its value is None, so that `format_info` prints the key as it is.
    """
    template = "module:name={},ver={},api=1,filters=0,usedby=[],using=[],options=[]"
    return dict.fromkeys(template.format(*module) for module in _get_modules(node).items())


def _build_commandstats_section(node: Node) -> InfoFields:
    """Return the fields of INFO commandstats: calls, time and failures for each command that has been used."""
    fields: InfoFields = {}
    for command in node.commands.iter_with_subcommands():
        if command.calls or command.rejected or command.failed:
            usec = command.nsec // 1000
            fields[f"cmdstat_{command.name}"] = (
                f"calls={command.calls},usec={usec},usec_per_call={usec / max(1, command.calls):.2f},"
                f"rejected_calls={command.rejected},failed_calls={command.failed}"
            )
    return fields


def _build_slowpath_section(node: Node) -> InfoFields:
    """Return the fields of INFO slowpath: how many calls of each command Python has completed, and why."""
    fields: InfoFields = {}
    for command in node.commands.iter_with_subcommands():
        if command.calls > command.native_calls:
            counts = {
                "calls": command.calls - command.native_calls,
                "request": command.declined_for_request,
                "key": command.declined_for_key,
                "memory": command.declined_for_memory,
            }
            fields[f"slowpath_{command.name}"] = ",".join(f"{name}={count}" for name, count in counts.items() if count)
    return fields


def _build_latencystats_section(node: Node) -> InfoFields:
    """Return the fields of INFO latencystats: each used command's latency percentiles. Empty if tracking is off."""
    percentiles = node.config.latency_tracking_info_percentiles
    if not node.config.latency_tracking or not percentiles:
        return {}
    names = [f"p{format_trimmed_float(percent)}" for percent in percentiles]
    fields: InfoFields = {}
    for command in node.commands.iter_with_subcommands():
        if command.histogram is not None and command.calls and (times := command.histogram.compute_percentiles(percentiles)):
            parts = (f"{name}={ns / 1000:.3f}" for name, ns in zip(names, times, strict=True))
            fields[f"latency_percentiles_usec_{command.name}"] = ",".join(parts)
    return fields


def _build_errorstats_section(node: Node) -> InfoFields:
    """Return the fields of INFO errorstats: the number of error replies for each error code, such as ERR."""
    return {f"errorstat_{code}": f"count={count}" for code, count in sorted(node.stats.errors.items())}


def _build_cluster_section(node: Node) -> InfoFields:
    """Return the only field of INFO cluster: `cluster_enabled`, 1 or 0."""
    return {"cluster_enabled": int(node.clustered)}


def _build_keyspace_section(node: Node) -> InfoFields:
    """Return the fields of INFO keyspace: `dbN` with `keys`, `expires`, `avg_ttl` and `subexpiry` per non-empty database.

    `avg_ttl` is estimated from a sample of keys.
    """
    fields: InfoFields = {}
    for database in node.databases:
        if not len(database):
            continue
        expiry_times = list(islice(database.expires.values(), _TTL_SAMPLES))
        total_ttl_ms = sum(max(0, expiry_ms - node.now_ms) for expiry_ms in expiry_times)
        average_ms = total_ttl_ms // len(expiry_times) if expiry_times else 0
        line = f"keys={len(database)},expires={len(database.expires)},avg_ttl={average_ms}"
        hashes = database.estimate_expiring_hashes()
        fields[f"db{database.index}"] = f"{line},subexpiry={hashes}"
    return fields


SECTIONS: dict[str, tuple[str, Callable[[Node], InfoFields]]] = {
    "server": ("Server", _build_server_section),
    "clients": ("Clients", _build_clients_section),
    "memory": ("Memory", _build_memory_section),
    "persistence": ("Persistence", _build_persistence_section),
    "stats": ("Stats", _build_stats_section),
    "replication": ("Replication", _build_replication_section),
    "cpu": ("CPU", _build_cpu_section),
    "hotkeys": ("Hotkeys", _build_hotkeys_section),
    "modules": ("Modules", _build_modules_section),
    "commandstats": ("Commandstats", _build_commandstats_section),
    "errorstats": ("Errorstats", _build_errorstats_section),
    "latencystats": ("Latencystats", _build_latencystats_section),
    "slowpath": ("Slowpath", _build_slowpath_section),
    "cluster": ("Cluster", _build_cluster_section),
    "keyspace": ("Keyspace", _build_keyspace_section),
}
"""The title and builder of each section, in output order, by the name that INFO accepts."""

_ONLY_BY_NAME = frozenset(("slowpath",))
"""Sections that Redis lacks."""
_NOT_BY_DEFAULT = frozenset(("commandstats", "latencystats", *_ONLY_BY_NAME))


def format_info(node: Node, sections: Iterable[str] = ()) -> str:
    """Return the text of INFO for `sections`: lower-case section names, "all", "everything" or "default".

    Unknown names are ignored.
    """
    names = set(sections) or {"default"}
    if names & {"all", "everything"}:
        names |= set(SECTIONS) - _ONLY_BY_NAME
    if "default" in names:
        names |= set(SECTIONS) - _NOT_BY_DEFAULT
    parts = []
    for name, (title, build_fields) in SECTIONS.items():
        items = build_fields(node).items() if name in names else ()
        if items or (name in names and name != "hotkeys"):  # The hotkeys section is omitted while it is empty.
            lines = [f"# {title}", *(field if value is None else f"{field}:{value}" for field, value in items)]
            parts.append("".join(line + "\r\n" for line in lines))
    return "\r\n".join(parts)
