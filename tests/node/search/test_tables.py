"""The native tables behave as the Python classes that define them, under random changes."""

import math
import struct
from random import Random

import pytest

from hashslot.node.search import kernels, tables
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(kernels.Matches is tables.Matches, reason="needs the native engine")

SCORING = (1.7, 1.0, 0.3, 0.04)


def describe(matches):
    return matches.list_numbers(), list(map(repr, matches.list_scores()))


def scan_all(table, prefix):
    cursor, found = table.scan_terms(prefix, None, 7)
    while cursor is not None:
        cursor, more = table.scan_terms(prefix, cursor, 7)
        found += more
    return sorted(found)


def play(module, seed, size):
    """Make random changes to tables of `module`, and return the results of random queries in between."""
    random, results = Random(seed), []
    documents, terms, numbers = module.DocumentTable(), module.TermTable(), module.NumberTable()
    words = [
        b"",
        b"\1stem",
        b"\2group",
        *[b"a-long-prefix-%d" % n for n in range(9)],
        *[b"w%d" % n for n in range(size // 4)],
    ]

    def choose_word():
        return words[int(len(words) * random.random() ** 4)]

    def choose_domain():
        if random.random() < 0.5:
            return range(*sorted(random.choices(range(size + 9), k=2))) if random.random() < 0.5 else range(size)
        return module.Matches(random.choices(range(size), k=random.choice((0, 3, size))))

    for step in range(5 * size):
        key, is_shrinking = b"key%d" % random.randrange(size), 3 * size < step < 4.5 * size
        if random.random() < (0.95 if is_shrinking else 0.15):
            if (number := documents.find(key)) >= 0:
                results.append((terms.put(number, []), numbers.put(number, []), documents.remove(number)))
        else:
            number = documents.put(key, key[-1] % 4, random.choice((1.0, 0.3)))
            parts = [
                (random.randrange(3), random.choice((1, 1, 40000)), [choose_word() for _ in range(random.randrange(5))])
                for _ in "ab"
            ]
            if lengths := terms.put(number, parts):
                documents.set_lengths(number, *lengths)
            numbers.put(
                number,
                [
                    random.choice((-0.0, math.inf, random.randrange(9), random.gauss(0, 9))) + 0.0
                    for _ in range(random.randrange(3))
                ],
            )
            results.append((number, lengths, terms.put(number, parts), numbers.get(number)))
        if step % (size // 20):
            continue
        fields, (low, high) = (
            bytes(random.sample(range(3), random.randrange(3))),
            sorted([random.gauss(0, 6), random.randrange(9)]),
        )
        lists = [
            terms.match(choose_word(), fields, choose_domain(), SCORING, documents) for _ in range(random.randrange(1, 6))
        ]
        united, everything = lists[0].unite(lists[1:], random.random() < 0.3), documents.match_all(choose_domain(), SCORING)
        everything.add_scores(united)
        documents.weigh_scores(everything, random.randrange(3))
        ranked = random.choice((everything, numbers.score_by_value(everything)))
        found = [*lists, united, everything, everything.subtract(united), everything.slice(2, 9), united.keep_up_to(1.5)]
        found += [
            united.keep_within(choose_domain()),
            numbers.match(low, high, choose_domain()),
            numbers.match(high, low - 1, range(size)),
            documents.keep_slots(united, b"\1\0\1\0"),
        ]
        found += [
            terms.keep_phrase(
                everything,
                [word for _ in range(random.randint(1, 3)) if (word := choose_word())[:1] > b"\2"] or [b""],
                fields,
            )
        ]
        found += [documents.select_best(ranked, random.choice((0, 1, 10, size)), random.randrange(3), random.random() < 0.5)]
        pages = [[number % 3 or None for number in range(1024)]]
        results += [
            *map(describe, found),
            united.take(pages),
            [(key, describe(group)) for key, group in united.group_by(pages).items()],
        ]
        results += [terms.list_positions(number, [choose_word(), choose_word()], fields) for number in range(9)]
        results += [
            documents.list_keys(united),
            documents.list_sequences(united),
            documents.sum_lengths(united),
            numbers.list_first(united),
        ]
        results += [len(documents), documents.end, documents.total_length, len(terms), terms.record_count, len(numbers)]
        results += [
            terms.count(choose_word()),
            bool(numbers.estimate(low, high)),
            scan_all(terms, random.choice((b"", b"w1", b"a-long-prefix-3"))),
        ]
    return results


@pytest.mark.parametrize("size", [40, 1500])
def test_documents_terms_and_numbers_agree(size):
    for position, (native, python) in enumerate(
        zip(play(kernels, FUZZ_SEED, size), play(tables, FUZZ_SEED, size), strict=True)
    ):
        assert native == python, position


def make_vector(random, kind, dimensions):
    if kind >= tables.INT8:
        return random.randbytes(dimensions)
    data = struct.pack(
        f"<{dimensions}{'fdef'[kind]}", *[random.choice((0, 1e-6, 1, 1, 1)) * random.gauss(0, 1) for _ in range(dimensions)]
    )
    return b"".join(data[at + 2 : at + 4] for at in range(0, len(data), 4)) if kind == tables.BFLOAT16 else data


@pytest.mark.parametrize("metric", range(3))
@pytest.mark.parametrize("kind", range(6))
def test_distances_agree_whether_or_not_vectors_are_linked(kind, metric):
    random = Random(FUZZ_SEED)
    dimensions = random.choice((1, 7, 37))
    native, python = (module.VectorTable(kind, dimensions, metric, 4, 20) for module in (kernels, tables))
    for _ in range(300):
        number, vectors = random.randrange(60), [make_vector(random, kind, dimensions) for _ in range(random.randrange(3))]
        native.put(number, vectors), python.put(number, vectors)
        if random.random() < 0.8:
            native.link_next()
    query = make_vector(random, kind, dimensions)
    found, expected = native.measure(query, range(70)), python.measure(query, range(70))
    assert found.list_numbers() == expected.list_numbers() and len(native) == len(python)
    assert found.list_scores() == pytest.approx(expected.list_scores(), rel=1e-13, abs=1e-13)
    assert len(native.match_unlinked(range(70))) == native.linkable_count == len(native) - native.linked_count
    assert set(native.walk_graph(query, 200, -math.inf).advance(9999).list_numbers()) <= set(expected.list_numbers())


def test_graph_finds_most_of_the_nearest_vectors_after_deletions():
    random, table = Random(1), kernels.VectorTable(tables.FLOAT32, 8, tables.L2, 16, 100)
    for number in range(2000):
        table.put(number, [struct.pack("8f", *[random.random() for _ in range(8)])])
        table.link_next()
    for number in range(0, 2000, 2):
        table.put(number, [])
    found = 0
    for _ in range(20):
        query = struct.pack("8f", *[random.random() for _ in range(8)])
        exact = table.measure(query, range(2000))
        nearest = exact.keep_up_to(sorted(exact.list_scores())[9])
        found += 10 - len(nearest.subtract(table.walk_graph(query, 40, -math.inf).advance(9999)))
    assert found >= 190


@pytest.mark.parametrize("metric", range(3))
@pytest.mark.parametrize("kind", range(6))
def test_graph_ranks_vectors_by_their_exact_distances(kind, metric):
    random, table = Random(1), kernels.VectorTable(kind, 75, metric, 32, 50)
    for number in range(17):  # So few that all are linked to each other.
        table.put(number, [make_vector(random, kind, 75)])
        table.link_next()
    query = make_vector(random, kind, 75)
    exact = table.measure(query, range(17))
    for distance in exact.list_scores():
        expected = exact.keep_up_to(distance).list_numbers()
        assert table.walk_graph(query, len(expected), -math.inf).advance(999).list_numbers() == expected
        assert table.walk_graph(query, 1, distance + abs(distance) * 1e-5).advance(999).list_numbers() == expected


def test_walks_end_although_the_graph_is_changed_and_freed_between_their_steps():
    random, table = Random(FUZZ_SEED), kernels.VectorTable(tables.INT8, 4, tables.L2, 3, 20)
    walks = []
    for step in range(2010):
        if step < 2000:
            table.put(random.randrange(400), [random.randbytes(4) for _ in range(random.randrange(4))])
            table.link_next(), table.link_next()
        else:
            table.free(1)
        walks.append(table.walk_graph(random.randbytes(4), 9, random.randrange(9000)))
        walks = [walk for walk in walks if walk.advance(3) is None]
    del table
    assert len(walks) < 100 and all(walk.advance(9999) is not None for walk in walks)


@pytest.mark.parametrize("others", [0, 1])
def test_copies_of_a_vector_do_not_form_an_island_in_the_graph(others):
    random, table = Random(1), kernels.VectorTable(tables.INT8, 16, tables.L2, 8, 50)
    vectors = [random.randbytes(16) for _ in range(20)]
    for number in range(800):
        table.put(number, [random.choice(vectors), *[random.randbytes(16) for _ in range(others)]])
        while table.link_next():
            pass
    for vector in vectors:
        assert len(table.walk_graph(vector, 1, math.inf).advance(9999)) == 800
        assert not table.measure(vector, range(800)).keep_up_to(0).subtract(table.walk_graph(vector, 50, 0).advance(9999))
