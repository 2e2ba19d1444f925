"""INFO: build each section, with the field names and order of Redis 7.2. Performs I/O: reads process statistics.

Fields for features that hashslot lacks, such as fork-based saving, have the values of a server that does not use them.
Monitoring polls INFO, so each default section is one f-string, which is several times faster than a line at a time.
"""

import os
import platform
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache
from typing import TYPE_CHECKING

from hashslot.cluster.outages import find_outage
from hashslot.node.base.version import HASHSLOT_VERSION, MODULES_SINCE, is_later, parse_version
from hashslot.node.commands.server.cluster_alerts import build_alert_fields
from hashslot.node.commands.server.memory_report import build_memory_report
from hashslot.node.loading.rdb_loader import loading_info_fields
from hashslot.node.memory.process import read_total_memory_bytes
from hashslot.node.native.choice import FALLBACK_REASON
from hashslot.node.protocol.registry import Command
from hashslot.node.protocol.resp import ReusedArray
from hashslot.node.replication.discarded import has_files_set_aside, has_lost_writes_set_aside
from hashslot.node.replication.info_fields import build_info_fields
from hashslot.node.settings.compound_types import format_trimmed_float
from hashslot.node.state.client import SlowPathFlags

try:
    import resource
except ImportError:  # Windows
    resource = None  # type: ignore[assignment]
from hashslot.node.replies.commit_timer import COMMIT_EVENTS

if TYPE_CHECKING:
    from hashslot.node.aof.append_only_file import AppendOnlyFile
    from hashslot.node.assembly.node import Node
    from hashslot.node.migration.jobs import SlotMigrations

_SECONDS_PER_DAY = 86400
_read_total_memory_once = cache(read_total_memory_bytes)


@lru_cache(maxsize=32)
def format_human_size(size: int) -> str:
    """Format a byte count with two decimals and a unit, such as "1.50M" (Redis's `bytesToHuman`)."""
    power = min((size.bit_length() - 1) // 10, 5)
    return f"{size}B" if size < 1024 else f"{size / (1 << 10 * power):.2f}{'BKMGTP'[power]}"


def _format_fields(fields: Mapping[str, object]) -> str:
    """Format one line for each name and value of `fields`."""
    return _build_template(tuple(fields)) % tuple(fields.values())


@lru_cache(maxsize=8)
def _build_template(names: tuple[str, ...]) -> str:
    """Return a format string with one INFO line, `name:%s`, for each of the field `names`."""
    return "".join([f"{name}:%s\r\n" for name in names])


def _build_valkey_fields(release: str) -> dict[str, str]:
    """Return the fields of INFO server with which Valkey's `release` identifies itself."""
    stage = {"valkey_release_stage": "ga"} if parse_version(release) >= (8, 1) else {}
    return {"server_name": "valkey", "valkey_version": release, **stage}


@cache
def _format_program_fields(redis_release: str, valkey_release: str, uses_valkey_name: bool, is_clustered: bool) -> str:
    """Format the first fields of INFO server, which depend only on the arguments."""
    system = platform.uname()
    fields = {
        "redis_version": redis_release,
        **(_build_valkey_fields(valkey_release) if valkey_release else {"server_name": "hashslot"}),
        "hashslot_version": HASHSLOT_VERSION,
        **({"engine": "python", "engine_reason": FALLBACK_REASON} if FALLBACK_REASON else {"engine": "native"}),
        "redis_git_sha1": "00000000",
        "redis_git_dirty": 0,
        "redis_build_id": "0",
        "server_mode" if uses_valkey_name else "redis_mode": "cluster" if is_clustered else "standalone",
        "os": f"{system.system} {system.release} {system.machine}",
        "arch_bits": 64 if sys.maxsize > 1 << 32 else 32,
        "monotonic_clock": "POSIX clock_gettime",
        "multiplexing_api": "asyncio",
        "atomicvar_api": "none",
        "gcc_version": "0.0.0",
        "python_version": platform.python_version(),
    }
    return _format_fields(fields)


def _format_server_section(node: Node) -> str:
    """Format INFO server: versions, process, port, uptime and listeners."""
    identity, config, now_ms = node.identity, node.config, node.now_ms
    uptime_s = (now_ms - node.started_ms) // 1000
    shutdown = f"shutdown_in_milliseconds:{node.shutdown.remaining_ms}\r\n" if node.shutdown.is_pending else ""
    program = _format_program_fields(config.redis_release, config.valkey_version, config.uses_valkey_name, node.clustered)
    return (
        f"{program}"
        f"process_id:{identity.pid or os.getpid()}\r\n"
        f"process_supervised:{identity.supervisor or 'no'}\r\n"
        f"run_id:{identity.run_id}\r\n"
        f"tcp_port:{config.port or config.tls_port}\r\n"
        f"server_time_usec:{now_ms * 1000}\r\n"
        f"uptime_in_seconds:{uptime_s}\r\n"
        f"uptime_in_days:{uptime_s // _SECONDS_PER_DAY}\r\n"
        f"hz:{config.hz}\r\n"
        f"configured_hz:{config.hz}\r\n"
        f"lru_clock:{now_ms // 1000 & (1 << 24) - 1}\r\n"
        f"executable:{identity.executable}\r\n"
        f"config_file:{identity.config_file}\r\n"
        "io_threads_active:0\r\n"
        f"availability_zone:{config.availability_zone}\r\n"
        f"{shutdown}"
        f"{_format_listener_fields(config.bind, config.port, config.unixsocket, config.tls_port)}"
    )


@lru_cache(maxsize=1)
def _format_listener_fields(bind: tuple[str, ...], port: int, unixsocket: str, tls_port: int) -> str:
    """Format the `listenerN` fields for the TCP, Unix and TLS listeners, as in Redis 7.2."""
    addresses = "".join(f"bind={address}," for address in bind)
    kinds = (
        f"name=tcp,{addresses}port={port}" if port else "",
        f"name=unix,bind={unixsocket}" if unixsocket else "",
        f"name=tls,{addresses}port={tls_port}" if tls_port else "",
    )
    return _format_fields({f"listener{number}": description for number, description in enumerate(kinds) if description})


def _format_clients_section(node: Node) -> str:
    """Format INFO clients: counts of connected, blocked and tracking clients, and the pause state."""
    census = node.census
    census.update()
    return (
        f"connected_clients:{len(node.clients) - len(census.replicas)}\r\n"
        f"cluster_connections:{0 if node.cluster is None else 2 * (len(node.cluster.members) - 1)}\r\n"
        f"maxclients:{node.config.maxclients}\r\n"
        f"client_recent_max_input_buffer:{max(census.query_sizes) if census.query_sizes else 0}\r\n"
        f"client_recent_max_output_buffer:{max(census.output_sizes) if census.output_sizes else 0}\r\n"
        f"blocked_clients:{census.blocked_count}\r\n"
        f"tracking_clients:{len(node.tracking.clients)}\r\n"
        f"pubsub_clients:{census.subscribed_count}\r\n"
        f"watching_clients:{census.watching_count}\r\n"
        f"clients_in_timeout_table:{node.blocking.timeout_count}\r\n"
        f"total_watched_keys:{len(node.watches.observed_keys)}\r\n"
        f"total_blocking_keys:{node.blocking.key_count}\r\n"
        f"total_blocking_keys_on_nokey:{node.blocking.deletable_key_count}\r\n"
        f"{_format_pause_fields(node)}"
    )


def _format_pause_fields(node: Node) -> str:
    """Format the `paused_*` fields of INFO clients: why clients are paused, which commands, and for how long."""
    pause, reason, actions = node.pause, "none", "none"
    if pause.is_active:
        reason = "client_pause" if pause.until_ms else "failover_in_progress"
        if pause.is_only_for_earlier_writes:
            reason = "aof_fsync_delayed" if pause.is_waiting_for_fsync else "commit_delayed"
        reason = "shutdown_in_progress" if node.shutdown.is_pending else reason
        actions = "all" if pause.until_ms and not pause.only_writes else "write"
    timeout_ms = max(node.shutdown.remaining_ms, pause.get_remaining_ms(node.io.monotonic_ms())) if pause.is_active else 0
    return f"paused_reason:{reason}\r\npaused_actions:{actions}\r\npaused_timeout_milliseconds:{timeout_ms}\r\n"


def _format_memory_section(node: Node) -> str:
    """Format INFO memory: used, peak and resident memory, and the shares of scripts, clients and buffers."""
    usage, config, total = build_memory_report(node), node.config, _read_total_memory_once()
    lua, script_bytes, library_bytes = node.script_runner.memory_used, usage.scripts, usage.libraries
    functions_vm = node.libraries.vm_bytes if library_bytes else 0
    overhead = usage.overhead
    active = usage.used + usage.idle
    return (
        f"used_memory:{usage.used}\r\n"
        f"used_memory_human:{format_human_size(usage.used)}\r\n"
        f"used_memory_rss:{usage.resident}\r\n"
        f"used_memory_rss_human:{format_human_size(usage.resident)}\r\n"
        f"used_memory_peak:{usage.peak}\r\n"
        f"used_memory_peak_human:{format_human_size(usage.peak)}\r\n"
        f"used_memory_peak_time:{node.memory.peak_ms // 1000}\r\n"
        f"used_memory_peak_perc:{usage.peak_percent:.2f}%\r\n"
        f"used_memory_overhead:{overhead}\r\n"
        f"used_memory_startup:{usage.startup}\r\n"
        f"used_memory_dataset:{usage.used - overhead}\r\n"
        f"used_memory_dataset_perc:{100 * (usage.used - overhead) / (usage.used or 1):.2f}%\r\n"
        f"allocator_allocated:{usage.used}\r\n"
        f"allocator_active:{active}\r\n"
        f"allocator_resident:{usage.resident}\r\n"
        f"total_system_memory:{total}\r\n"
        f"total_system_memory_human:{format_human_size(total)}\r\n"
        f"used_memory_lua:{lua - functions_vm}\r\n"
        f"used_memory_vm_eval:{lua - functions_vm}\r\n"
        f"used_memory_lua_human:{format_human_size(lua - functions_vm)}\r\n"
        f"used_memory_scripts_eval:{script_bytes}\r\n"
        f"number_of_cached_scripts:{len(node.scripts.by_name)}\r\n"
        f"number_of_functions:{node.libraries.functions_count}\r\n"
        f"number_of_libraries:{len(node.libraries.by_name)}\r\n"
        f"used_memory_vm_functions:{functions_vm}\r\n"
        f"used_memory_vm_total:{lua}\r\n"
        f"used_memory_vm_total_human:{format_human_size(lua)}\r\n"
        f"used_memory_functions:{library_bytes}\r\n"
        f"used_memory_scripts:{script_bytes + library_bytes}\r\n"
        f"used_memory_scripts_human:{format_human_size(script_bytes + library_bytes)}\r\n"
        f"maxmemory:{config.maxmemory}\r\n"
        f"maxmemory_human:{format_human_size(config.maxmemory)}\r\n"
        f"maxmemory_policy:{config.maxmemory_policy}\r\n"
        f"allocator_frag_ratio:{active / (usage.used or 1):.2f}\r\n"
        f"allocator_frag_bytes:{active - usage.used}\r\n"
        f"allocator_rss_ratio:{usage.resident / (active or 1):.2f}\r\n"
        f"allocator_rss_bytes:{usage.resident - active}\r\n"
        "rss_overhead_ratio:1.00\r\n"
        "rss_overhead_bytes:0\r\n"
        f"mem_fragmentation_ratio:{usage.resident / (usage.used or 1):.2f}\r\n"
        f"mem_fragmentation_bytes:{usage.resident - usage.used}\r\n"
        f"mem_not_counted_for_evict:{usage.uncounted}\r\n"
        f"mem_queries:{node.memory.working.used}\r\n"
        f"maxmemory_queries:{node.memory.working.limit}\r\n"
        f"mem_replication_backlog:{usage.backlog}\r\n"
        f"mem_total_replication_buffers:{usage.backlog + usage.replicas}\r\n"
        f"mem_clients_slaves:{usage.replicas}\r\n"
        f"mem_clients_normal:{usage.clients}\r\n"
        f"mem_cluster_links:{node.io.count_unsent_bus_bytes()}\r\n"
        f"mem_aof_buffer:{node.aof.writer.queued}\r\n"
        f"mem_allocator:{node.memory.accounting.allocator_name}\r\n"
        "active_defrag_running:0\r\n"
        f"lazyfree_pending_objects:{int(node.io.is_freeing())}\r\n"
        f"lazyfreed_objects:{node.stats.lazyfreed_objects}\r\n"
    )


def _is_working_directory_deleted() -> bool:
    """Return whether the node's `dir` is gone. Writes to its open files still succeed, so nothing else shows that."""
    try:
        os.getcwd()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _format_persistence_section(node: Node) -> str:
    """Format INFO persistence: the state of loading, of RDB saves and of the AOF."""
    saving, aof, loading_fields = node.rdb_saver, node.aof, _get_loading_fields(node)
    refuses_clients = bool(node.flags.mask & SlowPathFlags.LOADING)
    # Readiness checks wait for loading:0, which must not pass on a replica that has no data yet.
    serves_old_data = bool(loading_fields) and not refuses_clients and any(map(len, node.databases))
    rewriting_s = -1 if aof.current_rewrite is None else (node.now_ms - aof.current_rewrite.started_ms) // 1000
    since_s, written, total = saving.progress(node.now_ms)
    directory_field = "dir_deleted:1\r\n" if node.clustered and _is_working_directory_deleted() else ""
    return directory_field + (
        f"loading:{int((refuses_clients or bool(loading_fields)) and not serves_old_data)}\r\n"
        f"async_loading:{int(serves_old_data)}\r\n"
        "current_cow_peak:0\r\n"
        "current_cow_size:0\r\n"
        "current_cow_size_age:0\r\n"
        f"current_fork_perc:{(100 * written / total if total else 0):.2f}\r\n"
        f"current_save_keys_processed:{written}\r\n"
        f"current_save_keys_total:{total}\r\n"
        f"rdb_changes_since_last_save:{node.rdb_saver.unsaved_changes}\r\n"
        f"rdb_bgsave_in_progress:{int(saving.in_progress)}\r\n"
        f"rdb_last_save_time:{node.rdb_saver.last_save_ms // 1000}\r\n"
        f"rdb_last_bgsave_status:{'ok' if saving.last_ok else 'err'}\r\n"
        f"rdb_last_bgsave_time_sec:{saving.last_duration_s}\r\n"
        f"rdb_current_bgsave_time_sec:{since_s}\r\n"
        f"rdb_saves:{saving.saves}\r\n"
        f"rdb_saves_consecutive_failures:{saving.consecutive_failures}\r\n"
        "rdb_last_cow_size:0\r\n"
        f"rdb_last_load_keys_expired:{saving.loaded_expired}\r\n"
        f"rdb_last_load_keys_loaded:{saving.loaded_keys}\r\n"
        f"aof_enabled:{int(aof.is_enabled)}\r\n"
        f"aof_rewrite_in_progress:{int(aof.current_rewrite is not None)}\r\n"
        f"aof_rewrite_scheduled:{int(aof.rewrite_scheduled)}\r\n"
        f"aof_last_rewrite_time_sec:{aof.last_rewrite_duration_s}\r\n"
        f"aof_current_rewrite_time_sec:{rewriting_s}\r\n"
        f"aof_last_bgrewrite_status:{'ok' if aof.last_rewrite_ok else 'err'}\r\n"
        f"aof_rewrites:{aof.rewrites}\r\n"
        f"aof_rewrites_consecutive_failures:{aof.consecutive_failures}\r\n"
        f"aof_last_write_status:{'err' if aof.write_error else 'ok'}\r\n"
        "aof_last_cow_size:0\r\n"
        "module_fork_in_progress:0\r\n"
        "module_fork_last_cow_size:0\r\n"
        f"{_format_aof_fields(aof) if aof.is_enabled else ''}"
        f"{_format_fields(loading_fields) if loading_fields else ''}"
    )


def _get_loading_fields(node: Node) -> dict[str, object]:
    """Return the `loading_*` fields of the file or the full sync that is being loaded. There are none at other times."""
    if node.loading.progress is not None:
        return node.loading.progress.info(node.now_ms)
    replica_side = node.replication.replica_side
    if replica_side is None or (sync := replica_side.load_progress) is None:
        return {}
    return loading_info_fields(sync.started_ms, node.now_ms, sync.total_bytes, sync.loaded_bytes, sync.aux_fields)


def _format_aof_fields(aof: AppendOnlyFile) -> str:
    """Format the persistence fields that appear only while the AOF is enabled."""
    return (
        f"aof_current_size:{aof.size}\r\n"
        f"aof_base_size:{aof.base_size}\r\n"
        f"aof_pending_rewrite:{int(aof.rewrite_scheduled)}\r\n"
        f"aof_buffer_length:{aof.writer.queued}\r\n"
        f"aof_pending_bio_fsync:{int(aof.writer.is_syncing)}\r\n"
        f"aof_delayed_fsync:{aof.writer.delayed_fsyncs}\r\n"
    )


def _format_slot_migration_fields(migrations: SlotMigrations) -> str:
    """Format Valkey 9's fields for the bytes imported and exported by slot migrations."""
    return (
        f"total_net_cluster_slot_import_bytes:{migrations.import_bytes}\r\n"
        f"total_net_cluster_slot_export_bytes:{migrations.export_bytes}\r\n"
    )


def _format_stats_section(node: Node) -> str:
    """Format INFO stats: counters of connections, commands, traffic, expiry, eviction and errors."""
    stats, (calls, commands_ns) = node.stats, node.commands.sum_stats()
    exceeded_ms, exceeded_now_ms = node.memory.get_exceeded_times_ms()
    return (
        f"total_connections_received:{stats.connections_received}\r\n"
        f"total_commands_processed:{calls}\r\n"
        f"instantaneous_ops_per_sec:{int(stats.ops.per_second)}\r\n"
        f"total_net_input_bytes:{stats.net_input_bytes}\r\n"
        f"total_net_output_bytes:{stats.net_output_bytes}\r\n"
        f"total_net_repl_input_bytes:{stats.net_repl_input_bytes}\r\n"
        f"total_net_repl_output_bytes:{stats.net_repl_output_bytes}\r\n"
        f"{_format_slot_migration_fields(node.migrations) if node.migrations.jobs else ''}"
        f"instantaneous_input_kbps:{stats.input_rate.per_second / 1024:.2f}\r\n"
        f"instantaneous_output_kbps:{stats.output_rate.per_second / 1024:.2f}\r\n"
        f"instantaneous_input_repl_kbps:{stats.repl_input_rate.per_second / 1024:.2f}\r\n"
        f"instantaneous_output_repl_kbps:{stats.repl_output_rate.per_second / 1024:.2f}\r\n"
        f"rejected_connections:{stats.rejected_connections}\r\n"
        f"sync_full:{stats.sync_full}\r\n"
        f"sync_partial_ok:{stats.sync_partial_ok}\r\n"
        f"sync_partial_err:{stats.sync_partial_err}\r\n"
        f"expired_subkeys:{stats.expired_subkeys}\r\n"
        f"expired_subkeys_active:{stats.expired_subkeys_active}\r\n"
        f"expired_keys:{stats.expired_keys}\r\n"
        f"expired_keys_active:{stats.expired_keys_active}\r\n"
        "expired_stale_perc:0.00\r\n"
        f"expired_time_cap_reached_count:{stats.expired_time_cap_reached}\r\n"
        f"expire_cycle_cpu_milliseconds:{stats.active_expire_cycle_usec // 1000}\r\n"
        f"evicted_keys:{stats.evicted_keys}\r\n"
        f"evicted_clients:{stats.evicted_clients}\r\n"
        f"evicted_scripts:{stats.evicted_scripts}\r\n"
        f"total_eviction_exceeded_time:{exceeded_ms}\r\n"
        f"current_eviction_exceeded_time:{exceeded_now_ms}\r\n"
        f"keyspace_hits:{stats.keyspace_hits}\r\n"
        f"keyspace_misses:{stats.keyspace_misses}\r\n"
        f"pubsub_channels:{len(node.pubsub.channels)}\r\n"
        f"pubsub_patterns:{len(node.pubsub.patterns)}\r\n"
        f"pubsubshard_channels:{len(node.pubsub.shard_channels)}\r\n"
        f"latest_fork_usec:{stats.latest_fork_usec}\r\n"
        f"total_forks:{stats.total_forks}\r\n"
        f"migrate_cached_sockets:{node.key_transit.cached_sockets}\r\n"
        "slave_expires_tracked_keys:0\r\n"
        "active_defrag_hits:0\r\n"
        "active_defrag_misses:0\r\n"
        "active_defrag_key_hits:0\r\n"
        "active_defrag_key_misses:0\r\n"
        "total_active_defrag_time:0\r\n"
        "current_active_defrag_time:0\r\n"
        f"tracking_total_keys:{len(node.tracking.keys.readers)}\r\n"
        f"tracking_total_items:{node.tracking.keys.pair_count}\r\n"
        f"tracking_total_prefixes:{len(node.tracking.prefixes.listeners)}\r\n"
        f"unexpected_error_replies:{stats.unexpected_error_replies}\r\n"
        f"total_error_replies:{stats.total_error_replies}\r\n"
        "dump_payload_sanitizations:0\r\n"
        f"total_reads_processed:{stats.total_reads_processed}\r\n"
        f"total_writes_processed:{stats.total_writes_processed}\r\n"
        "io_threaded_reads_processed:0\r\n"
        "io_threaded_writes_processed:0\r\n"
        f"client_query_buffer_limit_disconnections:{stats.query_buffer_limit_disconnections}\r\n"
        f"client_output_buffer_limit_disconnections:{stats.output_buffer_limit_disconnections}\r\n"
        "reply_buffer_shrinks:0\r\n"
        "reply_buffer_expands:0\r\n"
        f"{_format_later_stats_fields(node, commands_ns)}"
    )


def _format_later_stats_fields(node: Node, commands_ns: int) -> str:
    """Format the fields of INFO stats about the event loop, scripts, the slow log and ACLs.

    All commands have taken `commands_ns`. With the Python engine, each chunk read from a client counts as one cycle of the
    event loop.
    """
    stats, slow, count_denials = node.stats, node.command_log.slow, node.stats.denied.get
    cycles_per_second = stats.event_loop_cycle_rate.per_second
    cycle_us = int(stats.event_loop_ns_rate.per_second / cycles_per_second / 1000) if cycles_per_second else 0
    return (
        f"eventloop_cycles:{stats.event_loop_cycles or stats.total_reads_processed}\r\n"
        f"eventloop_duration_sum:{(stats.event_loop_ns or commands_ns) // 1000}\r\n"
        f"eventloop_duration_cmd_sum:{commands_ns // 1000}\r\n"
        f"instantaneous_eventloop_cycles_per_sec:{int(cycles_per_second)}\r\n"
        f"instantaneous_eventloop_duration_usec:{cycle_us}\r\n"
        f"script_calls_with_keys:{stats.script_calls}\r\n"
        f"slowlog_commands_count:{slow.count}\r\n"
        f"slowlog_commands_time_ms_max:{slow.worst / 1000:.2f}\r\n"
        f"slowlog_commands_time_ms_sum:{slow.total / 1000:.2f}\r\n"
        f"acl_access_denied_auth:{count_denials('auth', '0')}\r\n"
        f"acl_access_denied_cmd:{count_denials('command', '0')}\r\n"
        f"acl_access_denied_key:{count_denials('key', '0')}\r\n"
        f"acl_access_denied_channel:{count_denials('channel', '0')}\r\n"
        f"acl_access_denied_tls_cert:{count_denials('tls-cert', '0')}\r\n"
        f"acl_access_denied_db:{count_denials('database', '0')}\r\n"
    )


def _format_replication_section(node: Node) -> str:
    """Format INFO replication: the node's role, its primary or replicas, and its offsets."""
    return _format_fields(build_info_fields(node.replication, node.core))


def _format_cpu_section(node: Node) -> str:
    """Format INFO cpu: the user and system CPU seconds used so far."""
    if resource is None:
        times = os.times()
        return f"used_cpu_sys:{times.system:.6f}\r\nused_cpu_user:{times.user:.6f}\r\n"
    own = resource.getrusage(resource.RUSAGE_SELF)
    children = resource.getrusage(resource.RUSAGE_CHILDREN)
    thread = resource.getrusage(getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF))
    return (
        f"used_cpu_sys:{own.ru_stime:.6f}\r\n"
        f"used_cpu_user:{own.ru_utime:.6f}\r\n"
        f"used_cpu_sys_children:{children.ru_stime:.6f}\r\n"
        f"used_cpu_user_children:{children.ru_utime:.6f}\r\n"
        f"used_cpu_sys_main_thread:{thread.ru_stime:.6f}\r\n"
        f"used_cpu_user_main_thread:{thread.ru_utime:.6f}\r\n"
    )


def _format_hotkeys_section(node: Node) -> str:
    """Format INFO hotkeys: whether HOTKEYS is tracking, and the CPU time measured. Empty without results."""
    fields = node.hotkeys.build_info_fields()
    return _format_fields(fields) if fields else ""


MODULES = {"ReJSON": 20800, "bf": 20800, "timeseries": 11202, "vectorset": 1, "search": 21005}
"""The modules whose commands are built in, with the names that tools look for and the equivalent versions."""


_MODULE_LIST = ReusedArray(
    {b"name": name.encode(), b"ver": version, b"path": b"", b"args": []} for name, version in MODULES.items()
)
_MODULE_LINES = "".join(
    f"module:name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]\r\n"
    for name, version in MODULES.items()
)


def list_modules(node: Node) -> list[dict[bytes, object]]:
    """Return the built-in modules in the format of MODULE LIST and HELLO, or none if the emulated version has none."""
    return [] if is_later(MODULES_SINCE, node.commands.version) else _MODULE_LIST


def _format_modules_section(node: Node) -> str:
    """Format INFO modules: one line per built-in module."""
    return _MODULE_LINES if list_modules(node) else ""


def _format_commandstats_section(node: Node) -> str:
    """Format INFO commandstats: calls, time and failures for each command that has been used."""
    return _format_used_commands(node, _format_calls_line)


_command_lines: dict[object, dict[Command, tuple[object, str]]] = {}
"""For each formatter of `_format_used_commands`: each command's last line, and the state that it was formatted from."""


def _format_used_commands(node: Node, format_line: Callable[..., str], *args: object) -> str:
    """Return the INFO lines `format_line(command, *args)` of all commands that have been used.

    Each line is cached until its command's statistics change.
    """
    known, lines = _command_lines.setdefault(format_line, {}), []
    for command in node.commands.list_used():
        state, entry = (command.calls, command.nsec, command.rejected, command.failed, args), known.get(command)
        if entry is None or entry[0] != state:
            entry = known[command] = state, format_line(command, *args)
        lines.append(entry[1])
    return "".join(lines)


def _format_calls_line(command: Command) -> str:
    """Format the line of `command` in INFO commandstats."""
    usec = command.nsec // 1000
    return (
        f"cmdstat_{command.name}:calls={command.calls},usec={usec},usec_per_call={usec / (command.calls or 1):.2f},"
        f"rejected_calls={command.rejected},failed_calls={command.failed}\r\n"
    )


def _format_slowpath_section(node: Node) -> str:
    """Format INFO slowpath: how often Python has run, and how many calls of each command it has completed, and why."""
    fields = {"python_entries": node.python_entries.format()}
    for command in node.commands.list_used():
        if command.calls > command.native_calls:
            counts = {
                "calls": command.calls - command.native_calls,
                "request": command.declined_for_request,
                "memory": command.declined_for_memory,
            }
            fields[f"slowpath_{command.name}"] = ",".join(f"{name}={count}" for name, count in counts.items() if count)
    return _format_fields(fields)


def _format_latencystats_section(node: Node) -> str:
    """Format INFO latencystats: the latency percentiles of each used command, and of commits. Empty if tracking is off."""
    percentiles = node.config.latency_tracking_info_percentiles
    if not node.config.latency_tracking or not percentiles:
        return ""
    return _format_used_commands(node, _format_latency_line, percentiles) + _format_commit_lines(node, percentiles)


def _format_commit_lines(node: Node, percentiles: tuple[float, ...]) -> str:
    """Format the lines of INFO latencystats for commits and their two parts, or "" if there has been no commit."""
    commits, lines = node.replication.held_replies.timer.collect_statistics(), []
    if not commits.count:
        return ""
    for event, histogram in zip(COMMIT_EVENTS, commits.histograms, strict=True):
        times = _format_percentiles(percentiles, *histogram.compute_percentiles(percentiles))
        lines.append(f"{event.replace('-', '_')}_percentiles_usec:{times}\r\n")
    return "".join(lines)


def _format_latency_line(command: Command, percentiles: tuple[float, ...]) -> str:
    """Format the line of `command` in INFO latencystats, or "" if none of its calls has been timed."""
    if command.histogram is not None and command.calls and (times_ns := command.histogram.compute_percentiles(percentiles)):
        return f"latency_percentiles_usec_{command.name}:{_format_percentiles(percentiles, *times_ns)}\r\n"
    return ""


@lru_cache(maxsize=128)
def _format_percentiles(percentiles: tuple[float, ...], *times_ns: int) -> str:
    """Format `percentiles` and their latencies `times_ns` for INFO latencystats, as in `p50=1.003,p99=2.007`.

    The histogram rounds the latencies, so they rarely change.
    """
    return _build_percentiles_template(percentiles) % tuple([ns / 1000 for ns in times_ns])


@lru_cache(maxsize=1)
def _build_percentiles_template(percentiles: tuple[float, ...]) -> str:
    """Return a format string for INFO latencystats with one entry for each of `percentiles`, such as `p50=%.3f,p99=%.3f`."""
    return ",".join([f"p{format_trimmed_float(percent)}=%.3f" for percent in percentiles])


def _format_errorstats_section(node: Node) -> str:
    """Format INFO errorstats: the number of error replies for each error code, such as ERR."""
    return "".join([f"errorstat_{code}:count={count}\r\n" for code, count in sorted(node.stats.errors.items())])


def _format_cluster_section(node: Node) -> str:
    """Format INFO cluster. Redis has only `cluster_enabled`.

    The other fields are for alerts: redis_exporter exports a field that it does not know only if the value is a number
    and the name starts with `cluster_`.
    """
    if not node.clustered:
        return "cluster_enabled:0\r\n"
    synchronous, commits = node.replication.synchronous, node.replication.held_replies.timer.collect_statistics()
    fields: dict[str, int | str] = {
        "cluster_enabled": 1,
        "cluster_discarded_sets": len(node.discard_saver.directory.sets),
        "cluster_files_set_aside": int(has_files_set_aside(node.config)),
        "cluster_lost_writes_set_aside": int(has_lost_writes_set_aside(node.config)),
        "cluster_history": node.replication.history,
        "cluster_dir_deleted": int(_is_working_directory_deleted()),
        "cluster_undo_window_seconds": node.aof.retention.window_s,
        "cluster_undo_window_short": int(node.aof.retention.is_window_short),
        "cluster_acl_unsaved": int(node.users.has_unsaved_changes),
        "cluster_commits": commits.count,
        "cluster_commit_disk_usec": commits.disk_ns // 1000,
        "cluster_commit_replica_usec": commits.replica_ns // 1000,
        **node.io.describe_bus_login(),
        **build_alert_fields(node),
        **(synchronous.count_for_alerts() if synchronous else {}),
    }
    if node.cluster is not None and (outage := find_outage(node.cluster, node.io.monotonic_ms())) is not None:
        fields["cluster_down_reason"] = outage.reason
        fields["cluster_down_waiting_for"] = " ".join(member.id for member in outage.awaited)
    return "".join(f"{name}:{value}\r\n" for name, value in fields.items())


def _format_keyspace_section(node: Node) -> str:
    """Format INFO keyspace: `dbN` with `keys`, `expires`, `avg_ttl` and `subexpiry` for each database that has keys."""
    lines = [
        f"db{database.index}:keys={count},expires={len(database.expires)},"
        f"avg_ttl={database.estimate_average_ttl_ms(node.now_ms)},subexpiry={database.estimate_expiring_hashes()}\r\n"
        for database in node.databases
        if database.data and (count := len(database))
    ]
    return "".join(lines)


SectionFormatter = Callable[["Node"], str]

SECTIONS: dict[str, tuple[str, SectionFormatter]] = {
    "server": ("Server", _format_server_section),
    "clients": ("Clients", _format_clients_section),
    "memory": ("Memory", _format_memory_section),
    "persistence": ("Persistence", _format_persistence_section),
    "stats": ("Stats", _format_stats_section),
    "replication": ("Replication", _format_replication_section),
    "cpu": ("CPU", _format_cpu_section),
    "hotkeys": ("Hotkeys", _format_hotkeys_section),
    "modules": ("Modules", _format_modules_section),
    "commandstats": ("Commandstats", _format_commandstats_section),
    "errorstats": ("Errorstats", _format_errorstats_section),
    "latencystats": ("Latencystats", _format_latencystats_section),
    "slowpath": ("Slowpath", _format_slowpath_section),
    "cluster": ("Cluster", _format_cluster_section),
    "keyspace": ("Keyspace", _format_keyspace_section),
}
"""The title and formatter of each section, in output order, by the name that INFO accepts."""

_ONLY_BY_NAME = frozenset(("slowpath",))
"""Sections that Redis lacks."""
_NOT_BY_DEFAULT = frozenset(("commandstats", "latencystats", *_ONLY_BY_NAME))
_ALL_NAMES = frozenset(("all", "everything"))
_ALL_SECTIONS = [section for name, section in SECTIONS.items() if name not in _ONLY_BY_NAME]
_DEFAULT_SECTIONS = [section for name, section in SECTIONS.items() if name not in _NOT_BY_DEFAULT]


def _select_sections(names: Sequence[str]) -> list[tuple[str, SectionFormatter]]:
    """Return the title and formatter of each section that the arguments `names` of INFO select, in output order."""
    if not names:
        return _DEFAULT_SECTIONS
    if len(names) == 1 and names[0] in SECTIONS:
        return [SECTIONS[names[0]]]
    if len(names) == 1 and names[0] in _ALL_NAMES:
        return _ALL_SECTIONS
    wanted = set(names)
    if wanted & _ALL_NAMES:
        wanted |= SECTIONS.keys() - _ONLY_BY_NAME
    if "default" in wanted:
        wanted |= SECTIONS.keys() - _NOT_BY_DEFAULT
    return [section for name, section in SECTIONS.items() if name in wanted]


def format_info(node: Node, sections: Sequence[str] = ()) -> str:
    """Return the text of INFO for `sections`: lower-case section names, "all", "everything" or "default".

    Unknown names are ignored.
    """
    parts = []
    for title, format_section in _select_sections(sections):
        if (lines := format_section(node)) or title != "Hotkeys":  # That section is omitted while it is empty.
            parts.append(f"# {title}\r\n{lines}")
    return "\r\n".join(parts)
