"""Skewed loads for testing the balancer. A load maps each slot to its share of the requests."""

from collections import Counter
from itertools import count

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT

PRIMARIES = 6


def normalize(weights):
    total = sum(weights.values())
    return {slot: weight / total for slot, weight in weights.items()}


def zipf(exponent, keys):
    """Return a load in which randomly named keys follow Zipf's law."""

    def create(random):
        prefix, weights = random.getrandbits(32), Counter()
        for rank in range(1, keys + 1):
            weights[key_slot(b"%d:%d" % (prefix, rank))] += rank**-exponent
        return normalize(weights)

    return create


def hot_spot(slots, share, spread=1):
    """Return a load in which `slots` slots out of `spread` sixths of all slots get `share` of the requests."""

    def create(random):
        first = random.randrange(PRIMARIES - spread + 1) * SLOT_COUNT // PRIMARIES
        hot = random.sample(range(first + 1, first + spread * SLOT_COUNT // PRIMARIES), slots)
        weights = Counter(dict.fromkeys(range(SLOT_COUNT), (1 - share) / SLOT_COUNT))
        weights.update({slot: part * share for slot, part in normalize({s: random.uniform(0.5, 1.5) for s in hot}).items()})
        return normalize(weights)

    return create


LOADS = {
    "zipf": zipf(1.0, 10_000),
    "steep-zipf": zipf(1.1, 10_000),
    "hot-key": zipf(1.4, 10_000),
    "hot-spot": hot_spot(20, 0.6),
    "hot-range": hot_spot(2000, 0.5),
    "mild": hot_spot(200, 0.08, spread=2),
    "few-keys": hot_spot(30, 1.0, spread=3),
}


def compute_excess(load, owners):
    """Return by how many percent the busiest node exceeds a bound that no placement can beat: the mean or the top slot."""
    shares = Counter()
    for slot, share in load.items():
        shares[owners[slot]] += share
    return 100 * (max(shares.values()) / max(1 / PRIMARIES, *load.values()) - 1)


def find_key_for_each_slot():
    """Return a key name for each slot, indexed by slot."""
    keys = {}
    for number in count():
        key = b"key:%06d" % number
        keys.setdefault(key_slot(key), key)
        if len(keys) == SLOT_COUNT:
            return [keys[slot] for slot in range(SLOT_COUNT)]
