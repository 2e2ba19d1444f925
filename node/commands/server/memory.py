"""MEMORY: what it is used for, how much a key takes, and whether anything about it looks wrong."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import TYPE_CHECKING

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import add_help
from hashslot.node.engine import errors
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import OK, Reply, Verbatim
from hashslot.node.memory.clients import get_client_memory_limit
from hashslot.node.memory.process import trim_heap
from hashslot.node.memory.report import MemoryReport, build_memory_report
from hashslot.node.memory.sizes import SAMPLES, estimate_key_size

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context
    from hashslot.node.commands.interfaces import Node

group = CommandGroup("server")

_IDLE_GROWTH_BYTES = 5 << 20
_SIGNIFICANT_BYTES = 10 << 20
_PER_SHARD_HINTS = ("nondeterministic_output", "request_policy:all_shards", "response_policy:special")

group.container("MEMORY", since="4.0.0", summary="Commands about the memory that the server takes.")


@group.command(
    "MEMORY DOCTOR",
    arity=2,
    since="4.0.0",
    summary="Says in words whether anything about the memory looks wrong.",
    hints=_PER_SHARD_HINTS,
    of="MEMORY",
)
def memory_doctor(ctx: Context, args: Args) -> Reply:
    found = build_memory_report(ctx.node)
    troubles = list(_diagnose_memory(ctx.node, found))
    if not troubles and found.used - found.startup < _IDLE_GROWTH_BYTES:
        return Verbatim(b"This node has hardly grown since it started: there is nothing to look for.\n")
    if not troubles:
        return Verbatim(b"No memory problem found.\n")
    return Verbatim("".join(f" * {trouble}\n" for trouble in troubles).encode())


def _diagnose_memory(node: Node, found: MemoryReport) -> Iterator[str]:
    """What looks wrong, and what to do about it."""
    config = node.config
    if config.maxmemory and found.used - found.uncounted > config.maxmemory:
        yield (
            "Full: more is used than maxmemory allows. Raise it, or choose a maxmemory-policy that finds keys to evict "
            f"({config.maxmemory_policy} is set)."
        )
    if config.maxmemory and found.startup > config.maxmemory // 2:
        yield f"Little room: the program itself takes {found.startup} bytes, which maxmemory includes. Raise maxmemory."
    if found.peak > 1.5 * found.used and found.peak - found.used > _SIGNIFICANT_BYTES:
        yield "Peak: half as much again as now was once in use. That may come again, so leave room for it."
    if found.idle > max(_SIGNIFICANT_BYTES, found.used // 4):
        yield "Free memory: much of what the process holds waits for new data. MEMORY PURGE returns what it can."
    if found.replicas > _SIGNIFICANT_BYTES:
        yield "Replicas: one of them does not read the stream as fast as it is written. Look at its machine and its network."
    if found.clients > max(_SIGNIFICANT_BYTES, get_client_memory_limit(node) // 2):
        yield "Clients: much that was asked for is not read. CLIENT LIST tells by whom (omem); maxmemory-clients bounds it."


@group.command(
    "MEMORY MALLOC-STATS",
    arity=2,
    flags=Flag.LOADING,
    since="4.0.0",
    summary="Asks for figures of the allocator, which has none here.",
    complexity="Depends on how much memory is in use, and can take long.",
    hints=_PER_SHARD_HINTS,
    of="MEMORY",
)
def memory_malloc_stats(ctx: Context, args: Args) -> Reply:
    return b"Stats not supported for the current allocator"


@group.command(
    "MEMORY PURGE",
    arity=2,
    flags=Flag.LOADING,
    since="4.0.0",
    summary="Returns memory that nothing uses any more to the system.",
    complexity="Depends on how much memory is in use, and can take long.",
    hints=(
        "request_policy:all_shards",
        "response_policy:all_succeeded",
    ),
    of="MEMORY",
)
def memory_purge(ctx: Context, args: Args) -> Reply:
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
    node = ctx.node
    found, keys = build_memory_report(node), sum(map(len, node.databases))
    active = found.used + found.idle
    databases: dict[bytes, object] = {
        b"db.%d" % index: {b"overhead.hashtable.main": size, b"overhead.hashtable.expires": 0}
        for index, size in found.tables.items()
    }
    return {
        b"peak.allocated": found.peak,
        b"total.allocated": found.used,
        b"startup.allocated": found.startup,
        b"replication.backlog": found.backlog,
        b"clients.slaves": found.replicas,
        b"clients.normal": found.clients,
        b"cluster.links": sum(link.send_buffer_allocated for link in node.io.list_bus_links()),
        b"aof.buffer": node.aof.writer.queued,
        b"lua.caches": sum(len(script.text) for script in node.scripts.by_name.values()),
        b"functions.caches": sum(map(len, node.libraries.list_sources())),
        **databases,
        b"overhead.total": found.overhead,
        b"keys.count": keys,
        b"keys.bytes-per-key": (found.used - found.startup) // keys if keys else 0,
        b"dataset.bytes": found.dataset,
        b"dataset.percentage": found.dataset_percent,
        b"peak.percentage": found.peak_percent,
        b"allocator.allocated": found.used,
        b"allocator.active": active,
        b"allocator.resident": found.resident,
        b"allocator-fragmentation.ratio": active / max(1, found.used),
        b"allocator-fragmentation.bytes": found.idle,
        b"allocator-rss.ratio": found.resident / max(1, active),
        b"allocator-rss.bytes": found.resident - active,
        b"rss-overhead.ratio": 1.0,
        b"rss-overhead.bytes": 0,
        b"fragmentation": found.resident / max(1, found.used),
        b"fragmentation.bytes": found.resident - found.used,
    }


@group.command(
    "MEMORY USAGE key [SAMPLES count]",
    arity=-3,
    flags=Flag.READONLY,
    since="4.0.0",
    summary="Estimates how many bytes a key takes with its value.",
    complexity="O(N) for N elements that are sampled.",
    keys=(KeySpec("RO", begin=2),),
    of="MEMORY",
)
def memory_usage(ctx: Context, args: Args) -> Reply:
    samples = SAMPLES
    at = 3
    while at < len(args):
        if args[at].lower() != b"samples" or at + 1 == len(args):
            raise CommandError(errors.SYNTAX)
        samples = parse_integer(args[at + 1])
        if samples < 0:
            raise CommandError(errors.SYNTAX)
        at += 2
    size = estimate_key_size(ctx.database, args[2], samples)  # First: to look at a small collection makes an object of it.
    return None if ctx.peek(args[2]) is None else size


add_help(group, "MEMORY", since="4.0.0")
