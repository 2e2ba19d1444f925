"""The writes that the native engine does not report to `DelegatedWrites` would not have changed any decision."""

from random import Random
from types import SimpleNamespace

import pytest

from hashslot.cluster.failover.delegated_writes import DelegatedWrites
from hashslot.cluster.failover.lease_state import ProbeTerms
from hashslot.node.native.choice import prefer_compiled


@pytest.mark.parametrize("seed", range(5))
def test_skipping_covered_writes_gives_the_same_decisions_as_reporting_all(seed):
    random, replicas, now_ms = Random(seed), [SimpleNamespace(acked_offset=0)], 1000

    def choose_terms():
        until_ms = now_ms + random.randrange(400)
        return ProbeTerms([], interval_ms=50, delay_ms=70, patience_ms=random.choice([30, 120]), until_ms=until_ms)

    terms, covered_until_ms, skipped = choose_terms(), 0, 0
    complete, sparing = records = [prefer_compiled(DelegatedWrites)(replicas, terms, 0, now_ms) for _ in range(2)]
    for offset in range(1, 3000):
        now_ms += random.randrange(12)
        if random.random() < 0.2:
            replicas[0].acked_offset = offset - 1
        if random.random() < 0.1:
            terms = choose_terms()
            assert complete.renew(replicas, terms, now_ms) == sparing.renew(replicas, terms, now_ms)
            covered_until_ms = sparing.get_covered_until_ms()
        is_in_time, is_due = complete.is_in_time(now_ms), complete.is_getack_due(now_ms)
        complete.record_sent(now_ms, offset, True, is_due)
        if now_ms < covered_until_ms:
            assert (is_in_time, is_due) == (True, False)
            skipped += 1
        else:
            assert (is_in_time, is_due) == (sparing.is_in_time(now_ms), sparing.is_getack_due(now_ms))
            sparing.record_sent(now_ms, offset, True, is_due)
            covered_until_ms = sparing.get_covered_until_ms()
        assert len({(record.finish(), record.get_postponed_getack_ms()) for record in records}) == 1
    assert skipped > 300
