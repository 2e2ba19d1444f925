"""The table of handover numbers and its digest, compared with a plain list of one entry for each slot."""

from itertools import groupby
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from hashslot.cluster.ownership.numbers import Handovers, HandoverTable, make_records, records_to_bits
from hashslot.cluster.slotmap import ALL_SLOTS, SlotGrant, name_migration, ranges_to_bits
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.gossip.handover_status import MAX_NUMBER, HandoverStatus, Record, encode_handover_status
from hashslot.gossip.messages import SLOT_COUNT
from tests.support.fakes.machines import B, C, three_shard_machine

NEVER_MOVED = (0, "")

# Most ranges lie near the ends, so that they often touch or overlap.
slots = st.integers(0, 12) | st.integers(SLOT_COUNT - 3, SLOT_COUNT - 1) | st.integers(0, SLOT_COUNT - 1)
ranges = st.tuples(slots, slots).map(lambda pair: tuple(sorted(pair)))
records = st.builds(lambda span, *rest: Record(*span, *rest), ranges, st.integers(1, 4), st.sampled_from([B, C]))
histories = st.lists(records, max_size=8)


def to_list(stored) -> list[tuple[int, str]]:
    """Return each slot's number and shard, if later records replace earlier ones."""
    plain = [NEVER_MOVED] * SLOT_COUNT
    for first, last, number, shard in stored:
        plain[first : last + 1] = [(number, shard)] * (last + 1 - first)
    return plain


def to_runs(plain, first: int = 0) -> list[Record]:
    """Return the fewest records that describe `plain`, which starts with the slot `first`."""
    runs = []
    for entry, equal in groupby(plain):
        runs.append(Record(first, first + len(list(equal)) - 1, *entry))
        first = runs[-1].last + 1
    return runs


def merge(history) -> Handovers:
    """Return the state of a node that has received the records `history`."""
    state = Handovers()
    for record in history:
        for news in state.table.list_news([record]):
            state.store(news)
    return state


def list_numbers(state: Handovers) -> list[int]:
    return [number for number, _ in to_list(state.table.records)]


@settings(deadline=None)
@given(histories, ranges)
def test_table_holds_the_fewest_runs_that_describe_the_list(history, span):
    table, plain, (first, last) = HandoverTable(), to_list(history), span
    for record in history:
        table.store(record)
    assert table.records == [run for run in to_runs(plain) if run.number]
    assert list(table.split(first, last)) == to_runs(plain[first : last + 1], first)
    assert (table.get_number(first), table.get_number(last)) == (plain[first][0], plain[last][0])


@settings(deadline=None)
@given(histories, st.lists(ranges, min_size=1, max_size=3), st.booleans())
def test_chosen_number_is_the_next_of_its_parity_above_all_selected_slots(history, spans, is_grant):
    table, bits = merge(history).table, ranges_to_bits(spans)
    plain, selected = to_list(table.records), table.select(bits)
    assert records_to_bits(selected) == records_to_bits(make_records(bits, 1, B)) == bits
    assert all(set(plain[each.first : each.last + 1]) == {each[2:]} for each in selected)
    highest = max(max(plain[first : last + 1])[0] for first, last in spans)
    number = table.choose_number(bits, is_grant=is_grant)
    assert number % 2 == is_grant and highest < number <= highest + 2


@settings(deadline=None, max_examples=50)
@given(histories, records)
def test_news_are_the_slots_with_a_greater_number(history, record):
    table = merge(history).table
    pairs = zip(to_list([record]), to_list(table.records), strict=True)
    assert to_list(table.list_news([record])) == [new if new[0] > old[0] else NEVER_MOVED for new, old in pairs]


@settings(deadline=None, max_examples=50)
@given(histories, st.randoms(use_true_random=False))
def test_digest_depends_on_neither_the_order_of_the_records_nor_their_shards(history, random):
    state = merge(history)
    other = merge(record._replace(shard=B) for record in random.sample(history, len(history)))
    assert list_numbers(state) == list_numbers(other)
    assert state.digest == other.digest == merge(state.table.records).digest, "nor on a restart"
    assert bool(state.digest) == bool(history)


@settings(deadline=None)
@given(histories, histories)
def test_digests_are_equal_exactly_if_the_numbers_are(shared, more):
    one, other = merge(shared), merge(shared + more)
    assert (one.digest == other.digest) == (list_numbers(one) == list_numbers(other))


def test_all_small_tables_have_different_digests():
    """A plain sum would give a move of one slot the digest of a move of another."""
    tables = [[Record(slot, slot, code >> 2 * slot & 3, B) for slot in range(6)] for code in range(4**6)]
    assert len({merge(table).digest for table in tables}) == len(tables)


def test_number_never_decreases():
    with pytest.raises(AssertionError, match="never decreases"):
        merge([Record(5, 9, 4, B)]).store(Record(0, 5, 2, C))


def test_size_is_bounded_by_the_slots_and_not_by_the_moves():
    random, state, slot_count, shards = Random(1), Handovers(), 200, [f"{index:040x}" for index in range(10)]
    for _ in range(50 * slot_count):
        slot = random.randrange(slot_count)
        state.store(Record(slot, slot, state.table.choose_number(1 << slot, is_grant=False), random.choice(shards)))
    table, saved = tuple(state.table.records), three_shard_machine().saved_state()
    assert len(table) <= slot_count
    assert len(encode_handover_status(HandoverStatus(state.digest, table))) <= 8 * slot_count + 45 * len(shards) + 20
    added = len(format_nodes_conf(replace(saved, handovers=table))) - len(format_nodes_conf(saved))
    assert added <= 8 * slot_count + 42 * len(shards) + 20
    state.store(Record(0, SLOT_COUNT - 1, state.table.choose_number(ALL_SLOTS, is_grant=True), B))
    assert len(state.table.records) == 1, "an atomic migration joins the runs again"


@pytest.mark.parametrize("number", [0, 1, 0xABCDEF, MAX_NUMBER])
def test_name_of_a_migration_holds_the_number_of_its_grant(number):
    name = name_migration("f" * 40, number)
    assert len(name) == 40 and SlotGrant(name, B, ()).number == number


@pytest.mark.parametrize("name", ["", "0" * 8 + "1" * 8, "f" * 24 + "0" * 8 + "z" * 8, "f" * 25 + "0" * 14 + "1"])
def test_any_other_name_has_no_number(name):
    assert SlotGrant(name, B, ()).number == 0
