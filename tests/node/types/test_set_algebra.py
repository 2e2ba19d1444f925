"""Union, intersection and difference agree with a model, whatever the sizes and the forms of their inputs."""

from functools import reduce
from operator import add
from random import Random

import pytest

from hashslot.node.kernels.buffers import SCORED, SET, create_buffer
from hashslot.node.settings.config import Config
from hashslot.node.types.set import Set
from hashslot.node.types.set_algebra import (
    AGGREGATES,
    Intersection,
    Operand,
    count_union,
    subtract,
    unite_members,
    unite_scores,
)
from hashslot.node.types.zset import ZSet
from tests.support.seeds import FUZZ_SEED

LIMITS = Config()
NO_LIMIT = 2**63 - 1
COMBINE = {b"SUM": add, b"MIN": min, b"MAX": max, b"COUNT": add}


def draw_input(random, kinds):
    """Return a value, or None for a missing key, and the scores of its members."""
    size = random.choice((0, 1, 3, 20, 127, 128, 129, 300, 600))
    template = random.choice((b"%d", b"%d", b"m\0\1%d"))
    names = [template % number for number in random.sample(range(-5, size * 2), size)]
    if not names:
        return None, {}
    is_sorted = random.choice(kinds) is ZSet
    scores = {name: float(random.randrange(-9, 9)) if is_sorted else 1.0 for name in names}
    members = create_buffer(SCORED)
    for name, score in scores.items():
        members.append(name, score)
    if is_sorted:
        return ZSet.from_members(members, LIMITS), scores
    value = Set.empty(integers=True)
    value.fill(members, LIMITS)
    return value, scores


def read_scores(buffer):
    scores = {member: buffer.get_score(index) for index, member in enumerate(buffer.to_list())}
    assert len(scores) == len(buffer), "a member is repeated"
    return scores


@pytest.mark.parametrize("aggregate", AGGREGATES)
def test_scores_are_weighted_and_combined(aggregate):
    random = Random(f"{FUZZ_SEED} {aggregate}")
    for _ in range(40):
        inputs = [(*draw_input(random, (Set, ZSet)), float(random.randint(-2, 3))) for _ in range(random.randint(1, 5))]
        parts = {}
        for _, scores, weight in inputs:
            for member, score in scores.items():
                parts.setdefault(member, []).append(weight if aggregate == b"COUNT" else score * weight)
        totals = {member: reduce(COMBINE[aggregate], scores) for member, scores in parts.items()}
        united = unite_scores([Operand(value, weight) for value, _, weight in inputs], AGGREGATES[aggregate])
        assert read_scores(united) == totals
        common = Intersection([Operand(value, weight) for value, _, weight in inputs], AGGREGATES[aggregate])
        assert read_scores(common.compute(SCORED, NO_LIMIT)) == {
            member: total for member, total in totals.items() if len(parts[member]) == len(inputs)
        }
        first, *others = [Operand(value) for value, _, _ in inputs]
        assert read_scores(subtract(first, others, SCORED, NO_LIMIT)) == {
            member: score for member, score in inputs[0][1].items() if len(parts[member]) == 1
        }


@pytest.mark.parametrize("limit", [1, 5, 200, NO_LIMIT])
def test_members_are_found_up_to_the_limit(limit):
    random = Random(f"{FUZZ_SEED} {limit}")
    for _ in range(60):
        inputs = [draw_input(random, (Set,)) for _ in range(random.randint(1, 5))]
        models = [set(scores) for _, scores in inputs]
        assert read_scores(unite_members([Operand(value) for value, _ in inputs])).keys() == set.union(*models)
        assert count_union([Operand(value) for value, _ in inputs], limit) == min(limit, len(set.union(*models)))
        first, *others = [Operand(value) for value, _ in inputs]
        for found, expected in (
            (Intersection([Operand(value) for value, _ in inputs]).compute(SET, limit), set.intersection(*models)),
            (subtract(first, others, SET, limit), set.difference(*models)),
        ):
            assert read_scores(found).keys() <= expected
            assert len(found) == min(limit, len(expected))
