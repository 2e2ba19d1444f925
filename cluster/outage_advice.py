"""Describe why a node does not serve and what ends that, in the same words for the log and all tools.

`outages.py` finds the reason. Starting the awaited nodes is always the first remedy, because it loses nothing.
"""

from collections.abc import Sequence
from enum import Enum, StrEnum

from msgspec import Struct


class Reason(StrEnum):
    """Why a node does not serve. The values appear in INFO cluster."""

    INQUIRING = "inquiring"
    LOADING = "loading"
    FORGOTTEN = "forgotten"
    LACKS_DATA = "may-lack-data"
    UNRESOLVED_VOTE = "unresolved-vote"
    STUCK_VOTERS = "stuck-voters"
    NO_MAJORITY = "no-majority"
    NOT_ELECTED = "not-elected"
    UNCONFIRMED = "unconfirmed"
    PREDECESSOR = "predecessor"
    UNCOVERED = "uncovered-slots"
    REJOINING = "rejoining"
    UNCOMMITTED = "uncommitted"
    STILL_ASYNCHRONOUS = "still-asynchronous"
    """The node does serve, but not synchronously yet. INFO replication shows this one."""


class Override(Enum):
    """What ends a wait without the awaited nodes. The values are instructions."""

    NONE = "wait, because this ends by itself"
    TAKEOVER = "run CLUSTER FAILOVER TAKEOVER on each node that waits"
    TAKEOVER_ON_BEST = "run CLUSTER FAILOVER TAKEOVER on the node with the best data"
    FORGET = "use `hashslot cluster forget` or CLUSTER FORGET"
    REPAIR = (
        "run CLUSTER FAILOVER TAKEOVER on a replica of each lost primary, and then "
        "`hashslot cluster fix --fix-with-unreachable-primaries` for the slots that are left"
    )
    REJOIN = "restart it with an empty directory, and add it with `hashslot cluster add-node`"


class Advice(Struct, frozen=True):
    """The explanation of one `Reason`."""

    cause: str
    """Continues a sentence that starts with the node's name."""
    override: Override
    loss: str = ""
    """The data that the override gives up, or "" if none."""


ADVICE = {
    Reason.INQUIRING: Advice(
        "has no nodes.conf of its own, so it does not know yet whether the cluster is new",
        Override.TAKEOVER,
        "any data that only those nodes have",
    ),
    Reason.LOADING: Advice("is loading its data", Override.NONE),
    Reason.FORGOTTEN: Advice("is not known to the primaries of its cluster", Override.REJOIN, "its own data"),
    Reason.LACKS_DATA: Advice("may lack acknowledged writes", Override.TAKEOVER_ON_BEST, "those writes"),
    Reason.UNRESOLVED_VOTE: Advice(
        "has voted for a replica that may have been elected beyond a partition", Override.FORGET, "that node's writes"
    ),
    Reason.STUCK_VOTERS: Advice(
        "reaches too few of the voting shards to agree that shards have joined or left",
        Override.TAKEOVER,
        "writes that those nodes may still acknowledge",
    ),
    Reason.NO_MAJORITY: Advice(
        "does not reach a majority of the primaries", Override.REPAIR, "the data that only those nodes have"
    ),
    Reason.NOT_ELECTED: Advice(
        "has not been elected in place of its failed primary",
        Override.TAKEOVER_ON_BEST,
        "writes that only that primary has",
    ),
    Reason.UNCONFIRMED: Advice(
        "serves no client until a majority of the shards has confirmed it",
        Override.TAKEOVER,
        "writes that only those nodes know of",
    ),
    Reason.PREDECESSOR: Advice(
        "serves no client until its predecessor has stepped down or lost its lease",
        Override.TAKEOVER,
        "writes that the predecessor may still acknowledge",
    ),
    Reason.UNCOVERED: Advice(
        "refuses requests, because some slots have no working owner", Override.REPAIR, "the data that only lost nodes have"
    ),
    Reason.REJOINING: Advice("is making sure that it has not been replaced", Override.NONE),
    Reason.UNCOMMITTED: Advice(
        "holds its replies until a majority of the shards has confirmed it",
        Override.TAKEOVER,
        "writes that only those nodes know of",
    ),
    Reason.STILL_ASYNCHRONOUS: Advice(
        "still replicates asynchronously, because turning synchronous replication on needs more answers", Override.FORGET
    ),
}
_REASONS_BY_SYNC_STATE = {
    "fenced": Reason.LACKS_DATA,
    "catching-up": Reason.LACKS_DATA,
    "pending": Reason.UNCONFIRMED,
    "off": Reason.STILL_ASYNCHRONOUS,
}


def explain_outage(reason: Reason, awaited: Sequence[str]) -> tuple[str, str]:
    """Return (why a node does not serve, what the operator can do). `awaited` has the names of the nodes that it waits for.

    The first text continues a sentence that starts with the node's name.
    """
    advice = ADVICE[reason]
    remedy = advice.override.value
    if advice.loss:
        remedy += f", which gives up {advice.loss}"
    if not awaited:
        return advice.cause, remedy
    names = ", ".join(awaited)
    waits = "its shard waits" if reason is Reason.LACKS_DATA else "waits"
    return f"{advice.cause}, and {waits} for {names}", f"start {names}; if that is impossible, {remedy}"


def explain_wait(state: str, awaited: Sequence[str]) -> tuple[str, str] | None:
    """Return what `explain_outage` does, given only `sync_state` and `sync_waiting_for`. None if nothing waits."""
    reason = find_wait_reason(state, has_awaited=bool(awaited))
    return None if reason is None else explain_outage(reason, awaited)


def find_wait_reason(state: str, *, has_awaited: bool) -> Reason | None:
    """Return why a node with the `sync_state` `state` waits, or None if it does not."""
    if not has_awaited and state != "fenced":
        return None
    return _REASONS_BY_SYNC_STATE.get(state, Reason.UNCOMMITTED)
