"""`hashslot cluster list-discarded`, `restore-discarded` and `dismiss-discarded`. Performs I/O.

Expensive imports are inside the commands, because `hashslot --help` imports this module.
"""

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from hashslot.admin.options import CLUSTER_ARGUMENT, OPTIONAL_CLUSTER_ARGUMENT, PLAN_OPTIONS, admin_command, confirm_plan
from hashslot.formats.quantities import format_count

if TYPE_CHECKING:
    from hashslot.admin.discarded.discarded_restore import SetRestorer
    from hashslot.admin.remote.primaries import Primaries
    from hashslot.admin.remote.remote_cluster import RemoteCluster
    from hashslot.admin.restoring.inspector import KeySurvey
    from hashslot.client.options import ConnectOptions
    from hashslot.formats.host_port import HostPort
    from hashslot.health.discarded import DiscardedListing, StoredSet

discarded_commands = click.Group()
"""Holds the commands until `cli.py` adds them to `hashslot cluster`."""

_SETS_ARGUMENT = click.argument("names", nargs=-1, metavar="[SET]...")


@admin_command(discarded_commands, "list-discarded")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@OPTIONAL_CLUSTER_ARGUMENT
def list_discarded(connect_options: ConnectOptions, entry: HostPort, as_json: bool) -> None:
    """List the keys that nodes dropped because of a claim.

    A node saves such keys as a set before it deletes them. The sets with the newest data come first.

    \b
      hashslot cluster list-discarded 127.0.0.1:7000
    """
    from hashslot.admin import display
    from hashslot.admin.discarded.discarded_sets import list_sets, listing_to_json
    from hashslot.admin.remote.remote_cluster import RemoteCluster

    with RemoteCluster(entry, connect_options) as remote:
        listing = list_sets(remote)
        if as_json:
            display.print_json({"discarded": listing_to_json(listing), "unlisted": listing.unlisted})
        else:
            _print_sets(remote, listing, listing.sets)


@admin_command(discarded_commands, "restore-discarded")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@_SETS_ARGUMENT
def restore_discarded(
    connect_options: ConnectOptions, entry: HostPort, names: tuple[str, ...], yes: bool, dry_run: bool
) -> None:
    """Bring discarded keys back to the owners of their slots.

    Restores the named sets, or all, with their original expiry times. A key that exists is never changed. A key that has
    been deleted since comes back. The sets stay until `dismiss-discarded`, so the command can be repeated. It stops
    before an owner would evict keys.

    \b
      hashslot cluster restore-discarded 127.0.0.1:7000
    """
    from hashslot.admin import display
    from hashslot.admin.discarded.discarded_sets import list_sets, select_sets
    from hashslot.admin.remote.connection import AdminError
    from hashslot.admin.remote.primaries import Primaries
    from hashslot.admin.remote.remote_cluster import RemoteCluster
    from hashslot.admin.restoring.copies import wait_for_copies
    from hashslot.admin.restoring.inspector import KeySurvey

    with RemoteCluster(entry, connect_options) as remote:
        listing = list_sets(remote)
        chosen = select_sets(listing, names)
        _print_sets(remote, listing, chosen)
        _require_finished(chosen)
        primaries, survey = Primaries(remote, connect_options), KeySurvey()
        restorers = _check_sets(remote, primaries, chosen, survey) if chosen else []
        if chosen and not confirm_plan(yes, dry_run, "Restore the keys of these sets that do not exist now?"):
            return
        outcomes = [_restore_set(restorer) for restorer in restorers]
        wait_for_copies(primaries, survey.needed_bytes)
        if not all(outcomes) or (listing.unlisted and not names):
            raise AdminError("some keys may still be missing; see above")
        if chosen:
            display.print_line("Done. Once you have checked the data, delete the sets with `dismiss-discarded`.")


@admin_command(discarded_commands, "dismiss-discarded")
@PLAN_OPTIONS
@CLUSTER_ARGUMENT
@_SETS_ARGUMENT
def dismiss_discarded(
    connect_options: ConnectOptions, entry: HostPort, names: tuple[str, ...], yes: bool, dry_run: bool
) -> None:
    """Delete sets of discarded keys for good.

    Deletes the named sets, or all, so that `check` no longer reports them. Keys that have been restored stay.

    \b
      hashslot cluster dismiss-discarded 127.0.0.1:7000
    """
    from hashslot.admin import display
    from hashslot.admin.discarded.discarded_sets import list_sets, select_sets
    from hashslot.admin.remote.connection import AdminError
    from hashslot.admin.remote.remote_cluster import RemoteCluster

    with RemoteCluster(entry, connect_options) as remote:
        listing = list_sets(remote)
        chosen = select_sets(listing, names)
        _print_sets(remote, listing, chosen)
        _require_finished(chosen)
        if chosen and confirm_plan(yes, dry_run, "Delete these sets? Their keys cannot be restored afterwards."):
            for each in chosen:
                remote.execute(each.node, "DISCARDED", "DELETE", each.record.name)
            display.print_line(f"Deleted {format_count(len(chosen), 'set')}.")
        if listing.unlisted and not names and not dry_run:
            raise AdminError("the nodes that have not listed their sets may still keep some: repeat this when they answer")


def _print_sets(remote: RemoteCluster, listing: DiscardedListing, sets: Sequence[StoredSet]) -> None:
    """Print a line for each of these `sets` of discarded keys, and for each node that has failed to list its sets."""
    from hashslot.admin import display
    from hashslot.health.discarded import describe_set

    for stored in sets:
        display.print_line(describe_set(remote.observed, stored))
    for node, reason in listing.unlisted.items():
        display.print_line(f"{remote.observed.display_name(node)} has not listed its sets: {reason}")
    if not sets:
        display.print_line("No other node has discarded keys." if listing.unlisted else "No node has discarded keys.")


def _require_finished(sets: Sequence[StoredSet]) -> None:
    """Raise AdminError if a node is still writing one of these `sets` of discarded keys to disk."""
    from hashslot.admin.remote.connection import AdminError
    from hashslot.cluster.discarded_keys import DiscardState

    for record in (each.record for each in sets):
        if record.state is DiscardState.SAVING:
            raise AdminError(f"the set {record.name} is still being saved: try again when it is done")


def _check_sets(
    remote: RemoteCluster, primaries: Primaries, sets: Sequence[StoredSet], survey: KeySurvey
) -> list[SetRestorer]:
    """Verify the files of the discarded key `sets`, add their keys to `survey`, and return a `SetRestorer` for each.

    Prints a warning for each primary that lacks the memory for the keys.
    """
    from hashslot.admin import display
    from hashslot.admin.discarded.discarded_restore import SetRestorer
    from hashslot.admin.restoring.inspector import KeyInspector
    from hashslot.admin.restoring.room import find_shortages

    inspector = KeyInspector(primaries)
    restorers = [SetRestorer(remote, stored, inspector) for stored in sets]
    for restorer in restorers:
        restorer.check(survey)
    for shortage in find_shortages(survey.needed_bytes):
        display.print_line(f"Warning: {shortage}. Unless it has those keys already, the restore will stop early.")
    return restorers


def _restore_set(restorer: SetRestorer) -> bool:
    """Restore one set of discarded keys with `restorer`, and print the outcome.

    Returns whether every key was restored, already existed or had expired.
    """
    from hashslot.admin import display

    record = restorer.stored.record
    if not record.size:
        display.print_line(f"{record.name}: no key was saved.")
        return False
    if not restorer.is_intact:
        display.print_line(f"{record.name}: its file is damaged, so no key was restored.")
        return False
    tally = restorer.run()
    counts = f"{tally.restored:,} restored, {tally.existing.count:,} already there, {tally.expired:,} expired"
    failures = {"refused": tally.refused.count, "never saved": record.key_count - record.saved_count}
    counts += "".join(f", {count:,} {kind}" for kind, count in failures.items() if count)
    display.print_line(f"{record.name}: {counts}.")
    if tally.existing.count:
        display.print_line(f"  Left as they are: {tally.existing.format_names()}")
    for example in tally.refused.examples:
        display.print_line(f"  Not restored: {example}")
    return not any(failures.values())
