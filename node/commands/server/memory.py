"""The MEMORY command: memory statistics, per-key usage and diagnostics."""

import gc
from collections.abc import Iterator
from typing import TYPE_CHECKING

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.help import add_help
from hashslot.node.commands.server.memory_report import MemoryReport, build_memory_report
from hashslot.node.memory.clients import get_client_memory_limit
from hashslot.node.memory.process import trim_heap
from hashslot.node.memory.sizes import estimate_key_size
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply, Verbatim

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.state.context import Context

group = CommandGroup("server")

_DEFAULT_SAMPLES = 5
_IDLE_GROWTH_BYTES = 5 << 20
_SIGNIFICANT_BYTES = 10 << 20
_PER_SHARD_HINTS = ("nondeterministic_output", "request_policy:all_shards", "response_policy:special")

group.container("MEMORY", since="4.0.0", summary="Reports the server's memory usage.")


@group.command(
    "MEMORY DOCTOR",
    arity=2,
    since="4.0.0",
    summary="Describes any memory problems and suggests remedies.",
    hints=_PER_SHARD_HINTS,
    of="MEMORY",
)
def memory_doctor(ctx: Context, args: Args) -> Reply:
    """Handle MEMORY DOCTOR: reply with a text that describes any memory problems and suggests remedies."""
    usage = build_memory_report(ctx.node)
    problems = list(_diagnose_memory(ctx.node, usage))
    if not problems and usage.used < _IDLE_GROWTH_BYTES:
        return Verbatim(b"This node has used very little memory since startup, so there is nothing to diagnose.\n")
    if not problems:
        return Verbatim(b"No memory problem found.\n")
    return Verbatim("".join(f" * {problem}\n" for problem in problems).encode())


def _diagnose_memory(node: Node, usage: MemoryReport) -> Iterator[str]:
    """Yield one MEMORY DOCTOR message, with advice, for each problem that `usage` shows."""
    config = node.config
    if config.maxmemory and usage.used - usage.uncounted > config.maxmemory:
        yield (
            "Full: memory use exceeds maxmemory. Raise it, or choose a maxmemory-policy that can evict keys "
            f"({config.maxmemory_policy} is set)."
        )
    if usage.peak > 1.5 * usage.used and usage.peak - usage.used > _SIGNIFICANT_BYTES:
        yield "Peak: memory use was once more than 1.5 times the current use. Leave headroom in case that recurs."
    if usage.idle > max(_SIGNIFICANT_BYTES, usage.used // 4):
        yield "Free memory: the process holds much memory that is not in use. MEMORY PURGE releases what it can."
    if usage.replicas > _SIGNIFICANT_BYTES:
        yield "Replicas: a replica is not keeping up with the replication stream. Check its machine and network."
    if usage.clients > max(_SIGNIFICANT_BYTES, get_client_memory_limit(node.core) // 2):
        yield "Clients: client buffers are large. Check omem in CLIENT LIST, and limit them with maxmemory-clients."


@group.command(
    "MEMORY MALLOC-STATS",
    arity=2,
    flags=Flag.LOADING,
    since="4.0.0",
    summary="Replies that allocator statistics are not available.",
    complexity="Depends on how much memory is in use, and can take long.",
    hints=_PER_SHARD_HINTS,
    of="MEMORY",
)
def memory_malloc_stats(ctx: Context, args: Args) -> Reply:
    """Handle MEMORY MALLOC-STATS: reply with a fixed text saying that allocator statistics are not supported."""
    return b"Stats not supported for the current allocator"


@group.command(
    "MEMORY PURGE",
    arity=2,
    flags=Flag.LOADING,
    since="4.0.0",
    summary="Returns unused memory to the operating system.",
    complexity="Depends on how much memory is in use, and can take long.",
    hints=(
        "request_policy:all_shards",
        "response_policy:all_succeeded",
    ),
    of="MEMORY",
)
def memory_purge(ctx: Context, args: Args) -> Reply:
    """Handle MEMORY PURGE: run the garbage collector, and return unused heap memory to the operating system."""
    gc.collect()
    trim_heap()
    ctx.node.memory.measure()
    return OK


@group.command(
    "MEMORY STATS",
    arity=2,
    since="4.0.0",
    summary="Reports what the memory is used for.",
    hints=_PER_SHARD_HINTS,
    of="MEMORY",
)
def memory_stats(ctx: Context, args: Args) -> Reply:
    """Handle MEMORY STATS: reply with a breakdown of the node's memory usage, with Redis's field names."""
    node = ctx.node
    usage, keys = build_memory_report(node), sum(map(len, node.databases))
    active = usage.used + usage.idle
    databases: dict[bytes, object] = {
        b"db.%d" % index: {b"overhead.hashtable.main": size, b"overhead.hashtable.expires": 0}
        for index, size in usage.tables.items()
    }
    return {
        b"peak.allocated": usage.peak,
        b"total.allocated": usage.used,
        b"startup.allocated": usage.startup,
        b"replication.backlog": usage.backlog,
        b"clients.slaves": usage.replicas,
        b"clients.normal": usage.clients,
        b"cluster.links": node.io.count_unsent_bus_bytes(),
        b"aof.buffer": node.aof.writer.queued,
        b"lua.caches": sum(len(script.text) for script in node.scripts.by_name.values()),
        b"functions.caches": sum(map(len, node.libraries.list_sources())),
        **databases,
        b"overhead.total": usage.overhead,
        b"keys.count": keys,
        b"keys.bytes-per-key": usage.used // keys if keys else 0,
        b"dataset.bytes": usage.dataset,
        b"dataset.percentage": usage.dataset_percent,
        b"peak.percentage": usage.peak_percent,
        b"allocator.allocated": usage.used,
        b"allocator.active": active,
        b"allocator.resident": usage.resident,
        b"allocator-fragmentation.ratio": active / max(1, usage.used),
        b"allocator-fragmentation.bytes": usage.idle,
        b"allocator-rss.ratio": usage.resident / max(1, active),
        b"allocator-rss.bytes": usage.resident - active,
        b"rss-overhead.ratio": 1.0,
        b"rss-overhead.bytes": 0,
        b"fragmentation": usage.resident / max(1, usage.used),
        b"fragmentation.bytes": usage.resident - usage.used,
    }


@group.command(
    "MEMORY USAGE key [SAMPLES count]",
    arity=-3,
    flags=Flag.READONLY,
    since="4.0.0",
    summary="Estimates how many bytes a key and its value use.",
    complexity="O(N) for N elements that are sampled.",
    keys=(KeySpec("RO", begin=2),),
    of="MEMORY",
)
def memory_usage(ctx: Context, args: Args) -> Reply:
    """Handle MEMORY USAGE: reply with the estimated bytes that a key and its value use, or nil if the key does not exist."""
    samples = _DEFAULT_SAMPLES
    options = OptionReader(args, 3)
    for option in options:
        if option != b"SAMPLES":
            raise CommandError(errors.SYNTAX)
        samples = options.next_integer()
        if samples < 0:
            raise CommandError(errors.SYNTAX)
    size = estimate_key_size(ctx.database, args[2], samples)  # Measure first: reading a packed collection unpacks it.
    return size if ctx.contains(args[2]) else None


add_help(group, "MEMORY", since="4.0.0")
