"""Deliberately broken safety rules, to check that the simulation detects them. Each patches the real state machine."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from unittest.mock import patch

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import elections, lease, voting, write_confirmation
from hashslot.cluster.failover.failover_state import Vote
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slotmap import SlotMap
from hashslot.gossip import inbound
from hashslot.gossip.machine import Gossip
from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import BusHeader, FailoverAuthAck, Message
from tests.system.simulation import fault_schedule


def _vote_for_every_request(core: ClusterCore, candidate: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
    """Grant every vote request, even several in one epoch."""
    if core.myself.is_voter and candidate.primary is not None and header.current_epoch >= core.current_epoch:
        core.last_vote_epoch = core.current_epoch
        core.votes[candidate.primary.id] = Vote(candidate.id, now_ms)
        core.outbox.mark_changed(update_state=False)
        own = candidate.link
        core.outbox.send((own if own is not None and own.opened else link).id, FailoverAuthAck(core.build_header()))


def _trust_unverified_message(gossip: Gossip, link: BusLink, sender: Member | None, message: Message, now_ms: int) -> None:
    """Treat any message on an inbound link as verified."""
    gossip._on_verified_message(link, sender, message, now_ms)


class _SaveWithoutVotes:
    """A replacement for `saved_state` that omits the last vote, so that votes exist only in memory."""

    def __init__(self) -> None:
        self._saved_state = ClusterMachine.saved_state

    def __call__(self, cluster: ClusterMachine) -> object:
        state = self._saved_state(cluster)
        epoch = max((node.config_epoch for node in state.nodes), default=0)
        return type(state)(state.nodes, epoch, 0, state.migrating, state.importing)


def _make_patcher(*patches: tuple[object, str, object]) -> Callable[[], ExitStack]:
    """Return a function that applies the (target, attribute name, value) `patches` until its ExitStack closes."""

    def begin() -> ExitStack:
        stack = ExitStack()
        for target, name, value in patches:
            stack.enter_context(patch.object(target, name, value))
        return stack

    return begin


_forgetful = _SaveWithoutVotes()


@dataclass(frozen=True, slots=True)
class BrokenRule:
    """One way to break a safety rule.

    `faults` are the kinds of fault that expose it, and `expected_error` is a regular expression for the check that must
    fail. `first_seed` skips ahead if few seeds expose it.
    """

    begin: Callable[[], ExitStack]
    faults: tuple[str, ...]
    expected_error: str
    shape: str = "3x3"
    first_seed: int = 0


RULES: dict[str, BrokenRule] = {
    "vote twice in an epoch": BrokenRule(
        _make_patcher(
            (voting, "on_vote_request", _vote_for_every_request),
            (elections, "_is_known_best_candidate", lambda *_: False),
            (elections, "DELAY_MS", 0),
            (elections, "JITTER_MS", 20),
            (elections, "RANK_DELAY_MS", 0),
        ),
        ("crash", "pause", "noise"),
        "votes twice in epoch",
        first_seed=2,
    ),
    "vote before it is saved": BrokenRule(
        _make_patcher((ClusterMachine, "saved_state", lambda cluster: _forgetful(cluster))),
        ("crash", "pause"),
        "before it is saved|votes twice",
    ),
    "promote a stale replica": BrokenRule(
        _make_patcher(
            (voting, "_better_candidate_reason", lambda *_: ""),
            (elections, "_replica_rank", lambda *_: 0),
            (elections, "_is_known_best_candidate", lambda *_: True),
        ),
        ("slow", "slow", "crash"),
        "is promoted over",
        first_seed=46,
    ),
    "believe any stranger": BrokenRule(
        _make_patcher((inbound, "on_unverified_message", _trust_unverified_message)),
        ("stranger", "pause"),
        "stranger|votes",
    ),
    "no lease": BrokenRule(
        _make_patcher((lease, "is_needed", lambda *_: False)),
        ("cut", "pause"),
        "acknowledges a write",
        first_seed=5,
    ),
    "vote against a primary that holds a lease": BrokenRule(
        # Write confirmation would hide the missing lease by withholding replies, so disable it too.
        _make_patcher(
            (Member, "last_pong_sent_ms", property(lambda _: -(10**15), lambda *_: None)),
            (write_confirmation, "is_needed", lambda *_: False),
        ),
        ("cut",),
        "acknowledges a write",
        "3x2",
        first_seed=69,
    ),
    "take an epoch that another may take": BrokenRule(
        _make_patcher(
            (epochs, "next_own_epoch", lambda core: epochs.max_known_epoch(core) + 1),
            (epochs, "next_election_epoch", lambda core: core.current_epoch + 1),
        ),
        ("override",),
        "have owned .* in epoch",
        "5x1",
    ),
    "advertise slots that a node no longer claims": BrokenRule(
        _make_patcher((SlotMap, "claimed_bits", SlotMap.bits)),
        ("reshard", "pause"),
        "agreement|owners|second shard|says that .* owns slot",
        "5x1",
        first_seed=335,
    ),
}


@contextmanager
def break_rule(name: str) -> Iterator[BrokenRule]:
    """Break the rule `name` for the duration of the context.

    Raises: KeyError for an unknown rule.
    """
    rule = RULES[name]
    with rule.begin():
        yield rule


def run(seed: int, shape: str, kinds: tuple[str, ...], rule: str | None) -> fault_schedule.FaultRunOutcome:
    """Execute one fault run, with `rule` broken unless it is None."""
    with break_rule(rule) if rule else nullcontext():
        return fault_schedule.run(seed, shape, kinds)


__all__ = ["RULES", "BrokenRule", "break_rule", "run"]
