"""The requests with which the nodes of a cluster compare and change their catalogs (`cluster/catalog.py`). No I/O."""

from collections.abc import Callable
from contextlib import suppress

from msgspec import Struct, msgpack

from hashslot.cluster.catalog import RETRY_DELAY_MS, Catalog, CatalogRound, VoterAnswer
from hashslot.cluster.routing import UNBOUND
from hashslot.cluster.synchronous.sync_queries import is_foreign
from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.catalog_keeper import CatalogRequest
from hashslot.node.queries.lanes import Lane
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.peers import PeerCalls, check_patience, decode_reply, pause, wait_until_revealable
from hashslot.node.state.node_io import PeerFailure

Editor = Callable[[bytes, list[bytes]], tuple[bytes, bool]]
"""Returns a catalog's data after a command such as FT.CREATE, and whether that skips the existing keys."""

UNKNOWN_OUTCOME = "UNCOMMITTED Not every shard has confirmed the change of the index. It may or may not take effect"
_NOT_NOW = "TRYAGAIN This node is not a primary that accepts writes"


class CatalogReply(Struct, frozen=True, omit_defaults=True):
    """The reply to FT._CATALOG. `catalog` is the receiver's, if that is newer. `error` ends an offer or a change."""

    catalog: Catalog | None = None
    error: bytes = b""
    voters: list[NodeId] = []


def serve_request(shard: LocalShard, request: CatalogRequest, edit: Editor) -> Steps[bytes]:
    """Handle another node's `request` to compare or change the search index definitions, and return the encoded reply.

    Raises: CommandError (TRYAGAIN) if the sender should repeat the request, perhaps to another node. Nothing has changed
    then.
    """
    assert shard.core.cluster is not None
    error, keeper = "", shard.catalog_keeper
    if not shard.core.cluster.myself.is_primary or (request.catalog is not None and not keeper.can_write):
        raise CommandError(_NOT_NOW)
    if request.change:
        try:
            has_run = yield from _make_change(shard, request.change, edit)
        except CommandError as failure:
            has_run, error = True, failure.text
        if not has_run:
            raise CommandError(_NOT_NOW)
    elif request.catalog is not None and not request.is_offer:
        yield from _follow_announcement(shard, request.catalog, request.is_committed)
    elif request.catalog is not None and not shard.search.catalog.accepts_offer(request.catalog):
        error = "another node has changed the indexes at the same time"
    elif request.catalog is not None:
        keeper.adopt(request.catalog, skips_scan=request.skips_scan)
    newer = shard.search.catalog if shard.search.catalog.stamp > request.stamp else None
    return msgpack.encode(
        CatalogReply(newer, error.encode("utf-8", "surrogateescape"), [*shard.core.cluster.slotmap.owners()])
    )


def _follow_announcement(shard: LocalShard, announced: Catalog, is_committed: bool) -> Steps[None]:
    """Update this node's index definitions after another node has announced its own, `announced`.

    If they are committed and newer, they are adopted at once. If the two still differ, the newest definitions are fetched
    from the other primaries.

    Raises: CommandError if a shard is unavailable.
    """
    keeper, generation = shard.catalog_keeper, shard.catalog_keeper.generation
    if is_committed:
        keeper.adopt(announced)
    if announced != shard.search.catalog:
        keeper.on_stamp_seen(announced.stamp)
        yield from fetch_newest_catalog(shard, skips_foreign=True)
    if shard.search.catalog == Catalog() and keeper.generation == generation:
        keeper.adopt(announced)  # No voter has one, as when the only voter has just given away all its slots.


def fetch_newest_catalog(shard: LocalShard, *, skips_foreign: bool = False) -> Steps[None]:
    """Fetch search index definitions until this node's are as new as those of every primary with slots.

    Raises: CommandError if a shard is unavailable, or is not a hashslot server and `skips_foreign` is false.
    """
    cluster, keeper = shard.core.cluster, shard.catalog_keeper
    assert cluster is not None
    own = shard.search.catalog
    is_spare = not cluster.shard_primary(cluster.myself).owns_slots
    newest, _ = yield from _compare_catalogs(shard, Catalog() if is_spare else own, skips_foreign=skips_foreign)
    if is_spare and 0 < newest.version <= own.version and newest != own:
        yield from _replace_lost_catalog(shard, own, newest)
    began_ms, generation = shard.core.io.monotonic_ms(), keeper.generation
    while keeper.generation == generation and not keeper.adopt(newest):
        check_patience(cluster, shard.core.io.monotonic_ms() - began_ms)
        if cluster.myself.primary is not None:  # A replica takes the catalog only from its primary's stream.
            keeper.announce([cluster.myself.primary.id], newest)
        yield from pause(shard.core.io, 5)
    if not skips_foreign:
        keeper.on_compared()


def _replace_lost_catalog(shard: LocalShard, lost: Catalog, newest: Catalog) -> Steps[None]:
    """Give this shard without slots the catalog `newest`. All voters have lost its own version `lost`, and made others.

    Raises: CommandError if this node is a replica, and its primary does not pass the change on.
    """
    cluster, keeper = shard.core.cluster, shard.catalog_keeper
    assert cluster is not None
    began_ms = shard.core.io.monotonic_ms()
    while shard.search.catalog is lost and (primary := cluster.myself.primary) is not None and not primary.owns_slots:
        check_patience(cluster, shard.core.io.monotonic_ms() - began_ms)
        keeper.announce([primary.id], newest)
        yield from pause(shard.core.io, 5)
    if shard.search.catalog is lost and keeper.can_write:
        keeper.store(newest)


def fetch_in_background(shard: LocalShard) -> None:
    """Start fetching the cluster's newest search index definitions in the background, unless such a fetch is running.

    This is for a request that cannot wait for them. A failure is ignored.
    """
    keeper, scheduler, steps = shard.catalog_keeper, shard.core.io.scheduler, fetch_newest_catalog(shard)

    def advance() -> None:
        """Continue the background fetch of index definitions, until it ends or must wait.

        After a wait, the scheduler calls this function again.
        """
        keeper.set_fetching(False)
        with suppress(CommandError):
            if (awaited := next(filter(None, steps), None)) is not None:
                keeper.set_fetching(True)
                awaited.when_ready(lambda: scheduler.start(advance))

    if not keeper.is_fetching:
        keeper.set_fetching(True)
        scheduler.start(advance)


def submit_change(shard: LocalShard, args: list[bytes], edit: Editor) -> Steps[None]:
    """Apply `args`, a command such as FT.CREATE, to the search index definitions of the whole cluster.

    The owner of slot 0 makes the change, so any other node forwards the command to it.

    Raises: CommandError if the command is invalid, a shard is unavailable, or the outcome is unknown.
    """
    cluster, began_ms = shard.core.cluster, shard.core.io.monotonic_ms()
    assert cluster is not None
    while True:
        check_patience(cluster, shard.core.io.monotonic_ms() - began_ms, writes=True)
        if (owner := cluster.slot_owner(0)) is None:
            raise CommandError(UNBOUND.text)
        if (
            yield from _make_change(shard, args, edit) if owner is cluster.myself else _forward_change(shard, owner.id, args)
        ):
            return
        yield from pause(shard.core.io)


def _forward_change(shard: LocalShard, owner: NodeId, args: list[bytes]) -> Steps[bool]:
    """Forward `args`, a change of index definitions such as FT.CREATE, to the node `owner`.

    Returns True if it has run there, or False if it has certainly not run and may be retried.

    Raises: CommandError if the command fails, or its outcome is unknown.
    """
    assert shard.core.cluster is not None
    yield from pause(shard.core.io, 0)  # In a transaction, this fails before anything is sent.
    request = CatalogRequest(shard.search.catalog.stamp, change=args)
    with PeerCalls[None](shard, Lane.CHANGE) as calls:
        reply = yield from calls.call(None, owner, [b"FT._CATALOG", msgpack.encode(request)])
    if reply is PeerFailure.NO_REPLY or (isinstance(reply, CommandError) and reply.code in ("UNCOMMITTED", "UNBLOCKED")):
        raise CommandError(UNKNOWN_OUTCOME)
    answer: CatalogReply | None = decode_reply(owner, reply, CatalogReply)
    if answer is not None and answer.error:
        raise CommandError(answer.error.decode("utf-8", "surrogateescape"))
    return answer is not None


def _make_change(shard: LocalShard, args: list[bytes], edit: Editor) -> Steps[bool]:
    """Apply `args`, such as FT.CREATE, to the index definitions of the whole cluster, and return True.

    Only the owner of slot 0 may do so. Returns False without applying it if this node is not that owner, or cannot make the
    change now.
    """
    cluster, keeper = shard.core.cluster, shard.catalog_keeper
    assert cluster is not None
    while keeper.is_changing:
        yield from pause(shard.core.io, 5)
    keeper.set_changing(True)
    try:
        own = shard.search.catalog  # It may come from a flush that this shard can still lose.
        if cluster.slotmap.owner_count > 1 and not (yield from wait_until_revealable(shard)):
            return False
        newest, answers = yield from _compare_catalogs(shard, own)
        is_owner = cluster.ok and cluster.slot_owner(0) is cluster.myself and not answers.is_disputed(cluster.myself.id)
        if not (is_owner and keeper.can_write and shard.search.catalog is own):
            return False
        keeper.adopt(newest)
        keeper.on_compared()
        data, skips_scan = edit(shard.search.catalog.data, args)
        yield from _offer(shard, shard.search.catalog.build_next(data), skips_scan)
        return True
    finally:
        keeper.set_changing(False)


def _offer(shard: LocalShard, catalog: Catalog, skips_scan: bool) -> Steps[None]:
    """Store the new index definitions `catalog` on this node, and then on all other primaries with slots.

    This does not wait for this shard's replicas; the client's connection holds the reply for that.

    Raises: CommandError if a primary refuses or does not answer. The outcome is then unknown.
    """
    assert shard.core.cluster is not None
    shard.catalog_keeper.store(catalog, skips_scan=skips_scan)
    is_complete = False
    try:
        yield from _ask_voters(shard, CatalogRequest(catalog.stamp, catalog, is_offer=True, skips_scan=skips_scan))
        is_complete = True
    except CommandError as error:
        raise CommandError(f"{UNKNOWN_OUTCOME}: {error.text}") from None
    finally:
        if not is_complete:  # Also if the client has gone.
            shard.catalog_keeper.announce(shard.core.cluster.slotmap.owners())


def _compare_catalogs(
    shard: LocalShard, known: Catalog, *, skips_foreign: bool = False
) -> Steps[tuple[Catalog, CatalogRound]]:
    """Ask the other primaries with slots for their index definitions, and return (newest catalog, all answers).

    That catalog is empty if none is newer than `known`. `skips_foreign` leaves out Redis and Valkey nodes.

    Raises: CommandError if a shard is unavailable.
    """
    cluster, began_ms = shard.core.cluster, shard.core.io.monotonic_ms()
    assert cluster is not None
    while True:
        generation = shard.catalog_keeper.generation
        answers = yield from _ask_voters(shard, CatalogRequest(known.stamp), skips_foreign=skips_foreign)
        newest = answers.choose_newest(cluster.slotmap.owners())
        if newest is not None and generation == shard.catalog_keeper.generation:
            return newest, answers
        check_patience(cluster, shard.core.io.monotonic_ms() - began_ms)
        yield from pause(shard.core.io, RETRY_DELAY_MS)


def _ask_voters(shard: LocalShard, request: CatalogRequest, *, skips_foreign: bool = False) -> Steps[CatalogRound]:
    """Send `request` to all other primaries with slots, and return their answers.

    Raises: CommandError if one of them refuses, or does not answer in time.
    """
    cluster, read_clock_ms = shard.core.cluster, shard.core.io.monotonic_ms
    assert cluster is not None
    current_round, began_ms = CatalogRound(), read_clock_ms()
    args = [b"FT._CATALOG", msgpack.encode(request)]

    def is_asked(voter: NodeId) -> bool:
        """Return whether to ask the primary `voter` for its index definitions.

        This node never asks itself. With `skips_foreign`, it does not ask Redis or Valkey nodes either.
        """
        return voter != cluster.myself.id and not (skips_foreign and is_foreign(cluster.members[voter]))

    with PeerCalls[NodeId](shard, Lane.CATALOG) as calls:
        while current_round.list_missing(voters := list(filter(is_asked, cluster.slotmap.owners()))):
            check_patience(cluster, read_clock_ms() - began_ms, writes=request.is_offer)
            for node_id in current_round.choose_receivers(voters, read_clock_ms()):
                calls.send(node_id, node_id, args)
            yield from calls.wait()
            for _, node_id, reply in calls.take_replies():
                answer: CatalogReply | None = decode_reply(node_id, reply, CatalogReply)
                if answer is None:
                    current_round.on_failure(node_id, read_clock_ms())
                    continue
                if answer.error:
                    raise CommandError(answer.error.decode("utf-8", "surrogateescape"))
                current_round.on_answer(node_id, VoterAnswer(answer.catalog or Catalog(), answer.voters))
    return current_round
