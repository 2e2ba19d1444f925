"""Takes a safeguard out of the simulated nodes, to show that the generated test notices its absence."""

from types import SimpleNamespace

from deploy.image import members
from hashslot.admin.members import synchronous
from hashslot.admin.moves import fix
from hashslot.cluster import catalog, epochs, roles
from hashslot.cluster.failover import copies, isolated_primary, lease_lengths, restarts
from hashslot.cluster.ownership import claims
from hashslot.cluster.startup import restoring
from hashslot.cluster.synchronous import shard_answers, slot_targets, sync_epochs, sync_queries
from hashslot.cluster.voters import voter_rounds
from hashslot.gossip import detector
from hashslot.gossip.core import GossipCore
from hashslot.gossip.machine import Gossip
from hashslot.node.aof import length_record, writer
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.base.files import Durability
from hashslot.node.engine import admission
from hashslot.node.migration.slot_cleaner import SlotCleaner
from hashslot.node.migration.stream_claims import StreamClaims
from hashslot.node.net.cluster_bus import bus
from hashslot.node.persistence import storage
from hashslot.node.queries import catalog_exchange
from hashslot.node.queries.catalog_keeper import CatalogKeeper
from tests.support.disabling import returning, unchecked, without
from tests.support.simulated.patching import replace_everywhere
from tests.system.generated.thresholds import migrate_as_commands


def _skip_aof_fsync() -> None:
    IncrementFile.sync = lambda file: None
    writer.HAS_PLAIN_FDATASYNC = False  # The native engine would fsync by itself.
    returning(VerifiedFile, "_iter_later_batches", ()).start()  # Their headers would show the loss at the next start.


def _skip_fsync_of_imports() -> None:
    AppendOnlyFile.request_fsync = lambda aof: 0


def _rename_unsynced_nodes_conf() -> None:
    bus.Durability = SimpleNamespace(NEW=Durability.NEW, OLD_OR_NEW=Durability.NONE, NONE=Durability.NONE)


def _ignore_reboots() -> None:
    replace_everywhere(storage.__name__, "get_written_aof_storage", lambda: "aof-0")


def _migrate_streams_without_producers() -> None:
    migrate_as_commands()
    replace_everywhere("hashslot.node.types.rebuild.stream", "_rebuild_producers", lambda key, producers: ())


def _trust_loaded_catalogs() -> None:
    """Let the catalog with the higher version win, even on a node that has brought it from elsewhere."""
    replace_everywhere(catalog.__name__, "admit_loaded_catalog", lambda loaded, *_, **__: loaded)
    replace_everywhere(catalog.__name__, "choose_catalog_without_slots", lambda own, **_: own)
    store = CatalogKeeper.store

    def store_unless_older(keeper: CatalogKeeper, new: catalog.Catalog, **options: bool) -> None:
        if not keeper._search.catalog.is_newer_than(new):
            store(keeper, new, **options)

    CatalogKeeper.store = store_unless_older


def _trust_announced_catalogs() -> None:
    follow = catalog_exchange._follow_announcement
    catalog_exchange._follow_announcement = lambda node, announced, is_committed: follow(node, announced, True)


def _let_restarted_primaries_take_epochs() -> None:
    """Also keep the successor from outbidding such a primary, and from being named again. Either would repair the fault.

    A primary that has been outbid advertises the offset 1.
    """
    without(restarts, "_list_ahead", "copies.is_ahead(core, node, core.myself)", "node.offset > max(core.offset, 1)").start()
    returning(claims, "_is_returning_predecessor", False).start()
    without(epochs, "may_bump", "return core.is_confirmed and", "return not core.is_confirmed or").start()
    unchecked(epochs, "_take_next_own_epoch").start()


def _rank_copies_by_offset() -> None:
    copies.Copy.is_better_than = lambda copy, other: copy.offset > other.offset


def _overlook_better_copies() -> None:
    restarts._list_ahead = lambda core: []


def _leave_replicas_with_old_epochs() -> None:
    without(claims, "differs_from_slot_map", "if header.primary is not None and", "if False and").start()


def _leave_open_slots_with_former_primaries() -> None:
    returning(roles, "retarget_open_slots", None).start()


def _keep_primaries_that_their_replicas_reach() -> None:
    replace_everywhere(detector.__name__, "is_own_primary_reported", lambda *_: False)
    returning(isolated_primary, "should_replace", False).start()


def _let_the_owners_vote() -> None:
    returning(voter_rounds, "_choose_proposal", None).start()


def _leave_records_with_former_voters() -> None:
    returning(voter_rounds, "_gather_records", None).start()
    returning(voter_rounds, "_take_over_records", None).start()


def _ignore_the_timeouts_of_voters() -> None:
    without(Gossip, "record_answer", "header.timeout_ms or self.timeout_ms", "self.timeout_ms").start()
    returning(lease_lengths, "_list_working_voters", []).start()


def _keep_strays_at_promotion() -> None:
    returning(SlotCleaner, "_on_promoted", None).start()


def _leave_new_slots_out_of_the_stream() -> None:
    returning(StreamClaims, "_propagate", None).start()


def _accept_weaker_nodes() -> None:
    returning(synchronous, "check_new_node", []).start()
    replace_everywhere(synchronous.__name__, "require_synchronous_targets", lambda *_: None)
    returning(slot_targets, "require_equal_promise", None).start()


def _trust_shortened_aofs() -> None:
    returning(length_record, "is_shortened", False).start()


def _take_damage_for_a_torn_write() -> None:
    returning(VerifiedFile, "_lacks_sector", True).start()


def _require_key_counts_for_repairs() -> None:
    returning(admission, "_is_repair_request", False).start()
    without(fix, "_build_plan", '("TRYAGAIN", "CLUSTERDOWN")', '"TRYAGAIN"').start()


def _forget_the_mode_at_restarts() -> None:
    is_synchronous = "any(sync_queries.is_synchronous_epoch(record.accepted) for record in saved.sync.records)"
    assignment = f"sync.is_in_use |= {is_synchronous} or bool(saved.sync.voters.shards)"
    without(restoring, "restore_sync", "sync.is_in_use = True", assignment).start()
    without(
        sync_epochs, "on_status", "is_eligible or status.won)", "is_eligible or is_synchronous_epoch(status.won))"
    ).start()


def _wait_for_departed_winners() -> None:
    _forget_the_mode_at_restarts()
    without(shard_answers, "list_agreeing_shards", "all(node in answers for node in core.members)", "False").start()


def _hide_the_end_of_the_mode() -> None:
    _forget_the_mode_at_restarts()
    returning(sync_queries, "may_have_missed_end", False).start()


def _honour_former_timeouts_for_all_members() -> None:
    lease_lengths._get_earlier_end_ms = lambda core, member: core.lease.longer_since_ms + core.lease.longer_ms
    has_ended = "now_ms > _get_earlier_end_ms(core, primary)"
    without(
        lease_lengths, "end_longer_leases", has_ended, f"{has_ended} or _has_reported_short_lease(core, primary)"
    ).start()


def _renew_the_leases_of_strangers() -> None:
    returning(GossipCore, "_is_stranger", False).start()


def _take_new_volumes_for_new_clusters() -> None:
    without(members, "build_initial_nodes_conf", "storage=UNKNOWN_STORAGE", 'storage=""').start()


REMOVALS = {
    "voter-list": _let_the_owners_vote,
    "voter-list-records": _leave_records_with_former_voters,
    "shorter-lease": _ignore_the_timeouts_of_voters,
    "restart-confirmation": _let_restarted_primaries_take_epochs,
    "history-numbers": _rank_copies_by_offset,
    "named-successor": _overlook_better_copies,
    "replica-epoch-update": _leave_replicas_with_old_epochs,
    "open-slot-update": _leave_open_slots_with_former_primaries,
    "isolated-primary-failover": _keep_primaries_that_their_replicas_reach,
    "promotion-cleanup": _keep_strays_at_promotion,
    "stream-claims": _leave_new_slots_out_of_the_stream,
    "aof-fsync": _skip_aof_fsync,
    "import-fsync": _skip_fsync_of_imports,
    "nodes-conf-fsync": _rename_unsynced_nodes_conf,
    "boot-id": _ignore_reboots,
    "stream-state": _migrate_streams_without_producers,
    "loaded-catalog-check": _trust_loaded_catalogs,
    "announced-catalog-check": _trust_announced_catalogs,
    "equal-promise": _accept_weaker_nodes,
    "aof-length": _trust_shortened_aofs,
    "aof-damage": _take_damage_for_a_torn_write,
    "repair-after-restart": _require_key_counts_for_repairs,
    "mode-restart": _wait_for_departed_winners,
    "mode-end": _hide_the_end_of_the_mode,
    "lease-per-member": _honour_former_timeouts_for_all_members,
    "stranger-lease": _renew_the_leases_of_strangers,
    "inquiry": _take_new_volumes_for_new_clusters,
}
"""The function that takes out each safeguard."""
