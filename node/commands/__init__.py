"""All commands, by group. A new file of commands is one line here."""

from hashslot.node.commands.arrays import commands as arrays
from hashslot.node.commands.arrays import ranges
from hashslot.node.commands.bitmaps import bitfields
from hashslot.node.commands.bitmaps import commands as bitmaps
from hashslot.node.commands.cluster import scan, slot_stats, trimslots
from hashslot.node.commands.connection import commands as connection
from hashslot.node.commands.connection import maint_notifications
from hashslot.node.commands.generic import commands as generic
from hashslot.node.commands.generic import expiry, migrate, objects, sorting, transfer
from hashslot.node.commands.geo import commands as geo
from hashslot.node.commands.geo import search
from hashslot.node.commands.hashes import commands as hashes
from hashslot.node.commands.hashes import field_expiry
from hashslot.node.commands.hyperloglog import commands as hyperloglog
from hashslot.node.commands.json import arrays as json_arrays
from hashslot.node.commands.json import commands as json
from hashslot.node.commands.json import values
from hashslot.node.commands.lists import blocking, reading
from hashslot.node.commands.lists import commands as lists
from hashslot.node.commands.probabilistic import bloom, count_min, cuckoo, tdigest, top_k
from hashslot.node.commands.pubsub import commands as pubsub
from hashslot.node.commands.scripting import functions, scripts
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
    slowlog,
)
from hashslot.node.commands.server import commands as server
from hashslot.node.commands.sets import commands as sets
from hashslot.node.commands.sorted_sets import blocking as sorted_sets_blocking
from hashslot.node.commands.sorted_sets import commands as sorted_sets
from hashslot.node.commands.sorted_sets import ranges as sorted_sets_ranges
from hashslot.node.commands.sorted_sets import set_operations
from hashslot.node.commands.streams import claims, deletion, groups, idempotency, info
from hashslot.node.commands.streams import commands as streams
from hashslot.node.commands.streams import reading as streams_reading
from hashslot.node.commands.strings import commands as strings
from hashslot.node.commands.strings import conditional, counters, increx, substrings
from hashslot.node.commands.transactions import commands as transactions
from hashslot.node.commands.vector_sets import commands as vectors

GROUPS = [
    transactions.group,
    scripts.group,
    functions.group,
    pubsub.group,
    strings.group,
    conditional.group,
    increx.group,
    substrings.group,
    counters.group,
    hashes.group,
    field_expiry.group,
    bitmaps.group,
    bitfields.group,
    hyperloglog.group,
    lists.group,
    blocking.group,
    reading.group,
    sets.group,
    sorted_sets.group,
    sorted_sets_ranges.group,
    set_operations.group,
    sorted_sets_blocking.group,
    geo.group,
    search.group,
    json.group,
    json_arrays.group,
    values.group,
    bloom.group,
    cuckoo.group,
    count_min.group,
    top_k.group,
    vectors.group,
    tdigest.group,
    arrays.group,
    ranges.group,
    streams.group,
    streams_reading.group,
    groups.group,
    claims.group,
    deletion.group,
    info.group,
    idempotency.group,
    generic.group,
    sorting.group,
    expiry.group,
    transfer.group,
    migrate.group,
    transfer.server_group,
    objects.group,
    connection.group,
    maint_notifications.group,
    acl.group,
    server.group,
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
    scan.group,
]

TEST_ONLY_GROUPS = [rehearse.group]
"""There only with `enable-rehearse-command`."""
