"""The command table: every module that defines commands adds its `group` to `GROUPS`.

Each subpackage holds one command group of Redis's command reference. The modules at this level are shared helpers.
"""

from hashslot.node.native import choice  # noqa: F401  # It decides whether the modules of this package are compiled.

# isort: split
from hashslot.node.commands.arrays import commands as array_commands
from hashslot.node.commands.arrays import ranges as array_ranges
from hashslot.node.commands.bitmaps import bitfields, bitwise
from hashslot.node.commands.bitmaps import commands as bitmap_commands
from hashslot.node.commands.cluster import discarded, scan, slot_stats, trimslots
from hashslot.node.commands.connection import commands as connection_commands
from hashslot.node.commands.connection import maint_notifications
from hashslot.node.commands.generic import commands as generic_commands
from hashslot.node.commands.generic import dumps, expiry, listing, migrate, objects, sorting, transfer
from hashslot.node.commands.geo import commands as geo_commands
from hashslot.node.commands.geo import search as geo_search
from hashslot.node.commands.hashes import commands as hash_commands
from hashslot.node.commands.hashes import field_expiry
from hashslot.node.commands.hashes import sampling as hash_sampling
from hashslot.node.commands.hyperloglog import commands as hyperloglog_commands
from hashslot.node.commands.hyperloglog import debugging as hyperloglog_debugging
from hashslot.node.commands.json import arrays as json_arrays
from hashslot.node.commands.json import commands as json_commands
from hashslot.node.commands.json import values as json_values
from hashslot.node.commands.lists import commands as list_commands
from hashslot.node.commands.lists import moves as list_moves
from hashslot.node.commands.lists import searches as list_searches
from hashslot.node.commands.probabilistic import bloom, count_min, cuckoo, tdigest, top_k
from hashslot.node.commands.pubsub import commands as pubsub_commands
from hashslot.node.commands.repeat_checks import add_repeat_checks
from hashslot.node.commands.scripting import functions, scripts
from hashslot.node.commands.search import aggregate, indexes, suggestions
from hashslot.node.commands.search import internal as search_internal
from hashslot.node.commands.search import queries as search_queries
from hashslot.node.commands.server import (
    acl,
    config,
    debug,
    hotkeys,
    introspection,
    latency,
    memory,
    modules,
    persistence,
    rehearse,
    replication,
    sentinel,
    slowlog,
)
from hashslot.node.commands.server import commands as server_commands
from hashslot.node.commands.sets import commands as set_commands
from hashslot.node.commands.sets import operations as whole_set_commands
from hashslot.node.commands.sorted_sets import blocking as sorted_set_blocking
from hashslot.node.commands.sorted_sets import commands as sorted_set_commands
from hashslot.node.commands.sorted_sets import ranges as sorted_set_ranges
from hashslot.node.commands.sorted_sets import set_operations
from hashslot.node.commands.streams import claims as stream_claims
from hashslot.node.commands.streams import commands as stream_commands
from hashslot.node.commands.streams import deletion as stream_deletion
from hashslot.node.commands.streams import groups as stream_groups
from hashslot.node.commands.streams import idempotency as stream_idempotency
from hashslot.node.commands.streams import info as stream_info
from hashslot.node.commands.streams import last_id as stream_last_id
from hashslot.node.commands.streams import pending as stream_pending
from hashslot.node.commands.streams import reading as stream_reading
from hashslot.node.commands.strings import commands as string_commands
from hashslot.node.commands.strings import conditional, counters, increx, substrings
from hashslot.node.commands.time_series import commands as time_series_commands
from hashslot.node.commands.time_series import queries as time_series_queries
from hashslot.node.commands.transactions import commands as transaction_commands
from hashslot.node.commands.vector_sets import commands as vector_set_commands
from hashslot.node.engine.emulation import add_reply_changes

GROUPS = [
    transaction_commands.group,
    scripts.group,
    functions.group,
    pubsub_commands.group,
    string_commands.group,
    conditional.group,
    increx.group,
    substrings.group,
    counters.group,
    hash_commands.group,
    hash_sampling.group,
    field_expiry.group,
    bitmap_commands.group,
    bitfields.group,
    bitwise.group,
    hyperloglog_commands.group,
    hyperloglog_debugging.group,
    list_commands.group,
    list_searches.group,
    list_moves.group,
    set_commands.group,
    whole_set_commands.group,
    sorted_set_commands.group,
    sorted_set_ranges.group,
    set_operations.group,
    sorted_set_blocking.group,
    geo_commands.group,
    geo_search.group,
    json_commands.group,
    json_arrays.group,
    json_values.group,
    indexes.group,
    search_queries.group,
    bloom.group,
    cuckoo.group,
    count_min.group,
    top_k.group,
    vector_set_commands.group,
    tdigest.group,
    suggestions.group,
    aggregate.group,
    time_series_commands.group,
    time_series_queries.group,
    array_commands.group,
    array_ranges.group,
    stream_commands.group,
    stream_last_id.group,
    stream_reading.group,
    stream_groups.group,
    stream_pending.group,
    stream_claims.group,
    stream_deletion.group,
    stream_info.group,
    stream_idempotency.group,
    generic_commands.group,
    listing.group,
    sorting.group,
    expiry.group,
    transfer.group,
    dumps.group,
    migrate.group,
    dumps.server_group,
    transfer.server_group,
    objects.group,
    connection_commands.group,
    maint_notifications.group,
    acl.group,
    server_commands.group,
    slowlog.group,
    latency.group,
    modules.group,
    hotkeys.group,
    memory.group,
    persistence.group,
    config.group,
    introspection.group,
    debug.group,
    replication.group,
    replication.wait_group,
    slot_stats.group,
    trimslots.group,
    discarded.group,
    scan.group,
    search_internal.group,
]
add_repeat_checks(GROUPS)
add_reply_changes(GROUPS)

TEST_ONLY_GROUPS = [rehearse.group, sentinel.group]
"""Command groups that are registered only when `enable-rehearse-command` is set."""
