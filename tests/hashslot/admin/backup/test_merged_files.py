"""The files of a backup are restored side by side, and their keys are counted a batch at a time."""

from itertools import pairwise
from random import Random

import pytest

from hashslot.admin.backup.source import merge_batches
from hashslot.admin.restoring.tally import LiveKeys
from hashslot.node.persistence.raw_values import RawValue
from hashslot.node.persistence.records import KeyRecord


def build_file(random, number):
    """Return the batches of a file with whole values and values in pieces. Its records have `number` as their database."""
    batches = [[]]
    for key in range(random.randrange(30)):
        pieces = random.choice([1, 1, 1, 2, 4])
        for piece in range(pieces):
            value = RawValue(b"", 0, 0, piece == 0, piece == pieces - 1)
            batches[-1].append(KeyRecord(number, b"%d" % key, value, None))
            batches += [[] for _ in range(random.choice([0, 0, 1, 2]))]
    return batches


@pytest.mark.parametrize("seed", range(50))
def test_each_file_keeps_its_order_and_no_key_comes_between_the_pieces_of_another(seed):
    random = Random(seed)
    files = [build_file(random, number) for number in range(4)]
    records = [record for batch in merge_batches(map(iter, files)) for record in batch]
    for number, file in enumerate(files):
        assert [each for each in records if each.db == number] == [each for batch in file for each in batch]
    for record, following in pairwise(records):
        assert record.value.is_last or (following.db, following.key) == (record.db, record.key)


def test_batch_has_keys_of_all_files():
    files = [[[KeyRecord(number, b"k", RawValue(b"", 0), None)]] * 2 for number in range(3)]
    assert [[each.db for each in batch] for batch in merge_batches(map(iter, files)) if batch] == [[0, 1, 2]] * 2


@pytest.mark.parametrize("seed", range(20))
def test_count_of_live_keys_is_a_lower_bound_within_one_percent_of_their_ttls(seed):
    random, start_ms = Random(seed), 1_000_000
    times_ms = [random.choice([None, 0, start_ms + random.randrange(-5, 10 ** random.randrange(8))]) for _ in range(300)]
    keys = LiveKeys(start_ms)
    keys.add(0, times_ms)
    for ttl_ms in (0, 7, 300, 10**4, 10**6, 10**9):
        least, most = (sum(not each or each > start_ms + ttl_ms * factor for each in times_ms) for factor in (1.01, 1))
        assert least <= keys.count_at(start_ms + ttl_ms)[0] <= most
