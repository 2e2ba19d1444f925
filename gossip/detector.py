"""Failure detection: when a node is marked PFAIL and FAIL, and when FAIL is cleared.

PFAIL is one node's local suspicion after the node timeout. It becomes FAIL when a majority of the voters report it
within the lifetime of a report. These are Redis's rules (`cluster_legacy.c`, and "Failure detection" in the cluster
specification), except that only primaries that own slots are counted, both as reporters and for the size of the quorum.

In a partial partition, the majority's view overrides this node's own where that decides whether slots are served:

- A replica marks its primary as FAIL while a majority reports it, although it answers the replica.
- A node that still cannot reach a failed voter lowers FAIL to PFAIL once a majority reaches that voter again.
"""

from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, PFAIL, REPLICA, Member

REPORT_LIFETIMES = 2
"""A failure report expires after this many node timeouts."""
FAIL_UNDO_TIMEOUTS = 2
"""A voter that is reachable again stays FAIL for this many node timeouts, so that a replica can take over."""


def add_report(member: Member, reporter: NodeId, now_ms: int) -> bool:
    """Record that `reporter` cannot reach `member`. Return whether this is a new report."""
    is_new = reporter not in member.failure_reports
    member.failure_reports[reporter] = now_ms
    return is_new


def withdraw_report(member: Member, reporter: NodeId) -> bool:
    """Remove the failure report of `reporter` about `member`. Return whether there was one."""
    return member.failure_reports.pop(reporter, None) is not None


def count_reports(member: Member, now_ms: int, timeout_ms: int) -> int:
    """Drop expired failure reports about `member` and return how many remain. `timeout_ms` is the node timeout."""
    reports = member.failure_reports
    if reports:
        lifetime_ms = REPORT_LIFETIMES * timeout_ms
        for reporter in [node for node, at_ms in reports.items() if now_ms - at_ms > lifetime_ms]:
            del reports[reporter]
    return len(reports)


def quorum(voters: int) -> int:
    """Return the size of a majority among `voters` voters."""
    return voters // 2 + 1


def should_mark_failed(member: Member, myself: Member, voters: int, now_ms: int, timeout_ms: int) -> bool:
    """Return whether `member` should go from PFAIL to FAIL, because a majority of the voters reports it as down.

    `voters` is the number of voters, and `myself` counts as agreeing if it is one. Reports expire after a multiple of
    `timeout_ms`, the node timeout.
    """
    if member.flags & (PFAIL | FAIL) != PFAIL:
        return not member.is_failed and is_own_primary_reported(member, myself, voters, now_ms, timeout_ms)
    needed = quorum(voters) - myself.is_voter
    return len(member.failure_reports) >= needed and count_reports(member, now_ms, timeout_ms) >= needed


def is_own_primary_reported(member: Member, myself: Member, voters: int, now_ms: int, timeout_ms: int) -> bool:
    """Return whether `member` is the primary of `myself`, and a majority of the voters reports it as down.

    `voters` is the number of voters. Only reports from the last node timeout, `timeout_ms`, count.
    """
    if member is not myself.primary:
        return False
    return sum(now_ms - at_ms <= timeout_ms for at_ms in member.failure_reports.values()) >= quorum(voters)


def has_recovered_for_majority(member: Member, voters: int) -> bool:
    """Return whether `member` is a voter that a majority of the voters, counting itself, can reach again.

    `voters` is the number of voters.
    """
    return member.is_voter and 1 + len(member.reached_by) >= quorum(voters)


def can_clear_fail(member: Member, now_ms: int, timeout_ms: int) -> bool:
    """Return whether the FAIL flag of `member`, which is reachable again, may be cleared.

    Always true for a replica or a primary without slots. A primary that still owns slots keeps the flag for a multiple
    of the node timeout `timeout_ms`, so that its replicas have time to take over.
    """
    if member.flags & REPLICA or not member.slot_count:
        return True
    return now_ms - member.fail_since_ms > FAIL_UNDO_TIMEOUTS * timeout_ms
