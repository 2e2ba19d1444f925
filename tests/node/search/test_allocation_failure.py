"""Whichever allocation fails, the native tables raise MemoryError, leak nothing, and are right after another attempt."""

import gc
import itertools
import math
import tracemalloc
from collections import Counter
from random import Random

import pytest

from hashslot.node.search import kernels, tables
from tests.support.seeds import FUZZ_SEED

failing = pytest.importorskip("_testcapi", reason="this Python cannot simulate allocation failures")
pytestmark = pytest.mark.skipif(kernels.Matches is tables.Matches, reason="needs the native engine")


class FailingCalls:
    """Repeats each call with its first allocation failing, then its second, and so on, until it succeeds.

    With `is_lasting`, all later allocations of the call fail too. `failures` counts by function.
    """

    def __init__(self, is_lasting):
        self._is_lasting, self.failures = is_lasting, Counter()

    def __call__(self, function, *args):
        for number in itertools.count():
            span = number, 0 if self._is_lasting else number + 1
            try:
                failing.set_nomemory(*span)
                result = function(*args)
            except MemoryError:
                failing.remove_mem_hooks()
                self.failures[function.__name__] += 1
            else:
                return result
            finally:
                failing.remove_mem_hooks()


@pytest.fixture(params=[False, True], ids=["once", "lasting"])
def call(request):
    gc.disable()  # Finalizers of other tests' objects must not run without memory.
    yield FailingCalls(request.param)
    gc.enable()


def describe(matches):
    return matches.list_numbers(), list(map(repr, matches.list_scores()))


def call_directly(function, *args):
    return function(*args)


def use_tables(module, call, size):
    """Fill, change and query tables of `module` through `call`, and return the results."""
    random, everything, scoring = Random(FUZZ_SEED), range(size), (1.7, 1.0, 0.3, 0.04)
    documents, terms, numbers = module.DocumentTable(), module.TermTable(), module.NumberTable()
    for key in [*everything, *random.choices(everything, k=size)]:
        number = call(documents.put, b"key%d" % key, key % 2, 1.0)
        words = [b"common", b"pair", *[b"w%d" % random.randrange(size) for _ in range(3)]]
        call(terms.put, number, [(field, 1, words[: random.randrange(6)]) for field in range(2)])
        call(numbers.put, number, [random.random() for _ in range(random.randrange(4))])
    common = call(terms.match, b"common", b"", everything, scoring, documents)
    low, sparse = call(numbers.match, 0.0, 0.5, everything), call(module.Matches, [1, 1 << 20])
    found = [
        call(documents.match_all, everything, scoring),
        call(documents.keep_slots, common, b"\1\0"),
        call(documents.select_best, common, 9, 1, True),
        call(terms.keep_phrase, common, [b"common", b"pair"], b""),
        call(numbers.score_by_value, low),
        call(common.unite, [low], False),
        call(common.unite, [sparse], True),
        call(common.subtract, low),
        call(common.keep_within, low),
        call(common.keep_up_to, 1.4),
        few := call(common.slice, 0, 9),
        *call(few.group_by, [[b"a", b"b"] * 512]).values(),
    ]
    return [
        *map(describe, found),
        call(documents.list_keys, few),
        call(numbers.list_first, few),
        call(sparse.list_numbers),
        sorted(call(terms.scan_terms, b"w10", None, size)[1]),
        [(call(numbers.get, n), call(terms.list_positions, n, [b"pair"], b""), terms.count(b"w%d" % n)) for n in everything],
        (len(documents), len(terms), terms.record_count, len(numbers)),
    ]


def use_graph(call, size):
    """Fill, change and search a graph through `call`. Check its distances, and return the share that a search reaches."""
    random, query = Random(1), b"near"
    table, expected = (module.VectorTable(tables.INT8, 4, tables.L2, 6, 20) for module in (kernels, tables))
    for _ in range(2 * size):
        number, vectors = random.randrange(size), [random.randbytes(4) for _ in range(random.randrange(4))]
        call(table.put, number, vectors), expected.put(number, vectors)
        assert len(call(table.match_unlinked, range(size))) == table.linkable_count
        while call(table.link_next):
            pass
    assert describe(call(table.measure, query, range(size))) == describe(expected.measure(query, range(size)))
    assert table.linked_count == len(expected)

    def walk():
        return table.walk_graph(query, 1, math.inf).advance(99 * size)

    return len(call(walk)) / len(expected)


@pytest.mark.usefixtures("no_thread_switches")
def test_documents_terms_and_numbers_are_right_after_failures(call):
    assert use_tables(kernels, call, 600) == use_tables(tables, call_directly, 600)
    assert call.failures["put"] > 3000 and call.failures["unite"] > 4


@pytest.mark.usefixtures("no_thread_switches")
def test_graph_stays_connected_after_failures(call):
    assert use_graph(call, 500) > 0.99
    assert call.failures["link_next"] > 3000 and call.failures["walk"] > 8


@pytest.mark.usefixtures("no_thread_switches")
def test_failures_leak_no_memory(call):
    sizes = []
    tracemalloc.start()
    try:
        for _ in range(3):
            use_tables(kernels, call, 40), use_graph(call, 40)
            gc.collect()
            sizes.append(tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
    assert sizes[2] - sizes[1] < 256
