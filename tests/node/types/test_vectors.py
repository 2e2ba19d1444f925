"""The HNSW search of vector sets. `tests/system/oracle` can compare only whole commands with real servers."""

import random
from array import array
from collections.abc import Iterable
from itertools import islice
from typing import Any

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.persistence.payload import dump, restore
from hashslot.node.types import vector_graph, vector_set
from hashslot.node.types.vector_graph import BITS, BYTES, FLOATS, HnswGraph
from hashslot.node.types.vector_set import VectorSet
from tests.support.seeds import FUZZ_SEED

if NATIVE:
    from hashslot.node.native import core

_DIMENSIONS = 12


def _make_random_vector(rng: random.Random) -> bytes:
    return array("f", [rng.gauss(0, 1) for _ in range(_DIMENSIONS)]).tobytes()


def _get_links(graph: HnswGraph, numbers: Iterable[int]) -> dict[int, list[list[int]]]:
    return {number: graph.links(number) for number in numbers}


def _check(found: VectorSet) -> None:
    """Check that links are bidirectional, join layers that both ends have, and stay within capacity."""
    links = _get_links(found.graph, found.by_id)
    for number, layers in links.items():
        assert len(layers) <= len(links[found.graph.entry])
        for level, others in enumerate(layers):
            assert len(set(others)) == len(others) and number not in others
            assert all(number in links[one][level] for one in others)


def _measure_recall(found: VectorSet, rng: random.Random) -> float:
    """Return the fraction of the ten nearest neighbours that a graph search finds."""
    hits = 0
    for _ in range(50):
        vector = found.quantize(_make_random_vector(rng))[0]
        exact = {node.name for _, node in found.search(vector, 10, 100, exact=True)}
        hits += len(exact & {node.name for _, node in found.search(vector, 10, 100)})
    return hits / 500


@pytest.mark.parametrize("kind", [BYTES, FLOATS])
def test_graph_search_has_high_recall(monkeypatch: pytest.MonkeyPatch, kind: int) -> None:
    monkeypatch.setattr(vector_set, "_EXACT_SEARCH_BYTES", 10_000)
    rng = random.Random(5)
    found = VectorSet(kind, _DIMENSIONS)
    for at in range(600):
        assert found.add(b"%d" % at, _make_random_vector(rng), 100)
    _check(found)
    assert _measure_recall(found, rng) > 0.95
    for at in range(0, 600, 3):
        assert found.remove(b"%d" % at)
    for at in range(1, 600, 9):
        assert not found.add(b"%d" % at, _make_random_vector(rng), 100)
    _check(found)
    copied = found.copy()
    assert _measure_recall(copied, rng) > 0.9
    odd = found.search(found.quantize(_make_random_vector(rng))[0], 5, 100, lambda node: int(node.name) % 2 == 1, 10_000)
    assert len(odd) == 5 and all(int(node.name) % 2 for _, node in odd)
    for name in list(found.id_by_name):
        found.remove(name)
    assert not found.by_id and len(copied) == 400


def _read_contents(snapshot: Iterable[Any]) -> list[Any]:
    return [(element.id, element.name, element.attributes, vector, links) for element, vector, links in snapshot]


def _change_randomly(found: VectorSet, rng: random.Random) -> None:
    name, choice = b"%d" % rng.randrange(300), rng.random()
    if choice < 0.6:
        found.add(name, _make_random_vector(rng), rng.choice((1, 20)))
    elif choice < 0.8:
        found.remove(name)
    else:
        found.set_attributes(name, rng.choice((b"", b"1", b"2")))


def test_overlapping_snapshots_are_unaffected_by_changes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vector_set, "_EXACT_SEARCH_BYTES", 3000)
    monkeypatch.setattr(vector_set, "_PLAIN_NAMES_MAX", 50)
    rng, found, readers = random.Random(FUZZ_SEED), VectorSet(BYTES, _DIMENSIONS, 4), []
    found.last_id, graph = 800, found.graph  # The IDs then span two pages.
    for step in range(1500):
        _change_randomly(found, rng)
        if step % 100 == 99:
            expected = _read_contents((one, graph.vector(one.id), graph.links(one.id)) for one in found.by_id.values())
            readers.append((found.snapshot().read(), [], expected))
        for reader, read, _ in readers:
            read += islice(reader, step % 2)
    for reader, read, expected in readers:
        assert _read_contents([*read, *reader]) == expected
    assert found.graph is graph and not isinstance(found.id_by_name, dict)
    for other in (found, found.copy(), restore(dump(found))):
        assert other.attribute_count == sum(bool(element.attributes) for element in found.by_id.values()) > 0
        assert dict(other.id_by_name) == {element.name: element.id for element in found.by_id.values()}
    found.add(b"new", _make_random_vector(rng), 20)
    assert not found._snapshots


def test_write_during_a_snapshot_saves_only_the_elements_that_it_relinks() -> None:
    rng, found = random.Random(FUZZ_SEED), VectorSet(BYTES, _DIMENSIONS, 4)
    for at in range(200):
        found.add(b"%d" % at, _make_random_vector(rng), 20)
    before, snapshot = _get_links(found.graph, found.by_id), found.snapshot()
    found.add(b"new", _make_random_vector(rng), 20)
    assert set(snapshot._saved) == {number for number, links in before.items() if links != found.graph.links(number)}


def test_exception_in_a_link_observer_fails_the_insertion() -> None:
    graph = VectorSet(BITS, 64, 4).graph
    graph.add(1, bytes(8), 1, 10, True)
    with pytest.raises(ZeroDivisionError):
        graph.add(2, bytes(8), 1, 10, True, lambda one: one / 0)
    assert graph.links(1) == [[]]


@pytest.mark.parametrize("kind", [FLOATS, BYTES, BITS])
def test_both_engines_compute_the_same(kind: int) -> None:
    rng = random.Random(6)
    found = VectorSet(kind, _DIMENSIONS)
    given = [_make_random_vector(rng) for _ in range(50)]
    size = vector_set.compute_vector_size(kind, _DIMENSIONS)
    stored = [found.quantize(one) for one in given]
    plain = [vector_graph.quantize_vector(kind, one, size) for one in given]
    assert [length for _, length in stored] == pytest.approx([length for _, length in plain])
    graph = found.graph
    for number, (vector, _) in enumerate(stored, 1):
        graph.add_unlinked(number, vector, 1)
    assert graph.distances(stored[0][0], range(1, 51)) == pytest.approx(
        vector_graph.compute_distances(kind, _DIMENSIONS, stored[0][0], [vector for vector, _ in plain]), abs=1e-2
    )
    matrix = vector_set.build_projection_matrix(3, _DIMENSIONS)
    assert list(array("f", vector_set._implementations[2](matrix, given[0]))) == pytest.approx(
        list(array("f", vector_graph.project_vector(matrix, given[0]))), abs=1e-5
    )


@pytest.mark.skipif(not NATIVE, reason="it is about the native engine")
@pytest.mark.parametrize("kind", [BYTES, BITS])
def test_both_engines_make_the_same_graph(kind: int) -> None:
    """Even the order of links matches, because integer distances are exact."""
    rng = random.Random(FUZZ_SEED)
    size = vector_set.compute_vector_size(kind, _DIMENSIONS)
    graphs: list[Any] = [graph_class(kind, _DIMENSIONS, 4) for graph_class in (HnswGraph, core.NativeVectorGraph)]
    present: list[int] = []
    for number in range(1, 500):
        vector = vector_graph.quantize_vector(kind, _make_random_vector(rng), size)[0]
        layers, compares = min(rng.getrandbits(8).bit_length() ^ 8, 5) + 1, rng.random() < 0.3
        effort = rng.choice((1, 10, 50))
        gone = rng.choice(present) if present and rng.random() < 0.3 else 0
        count, some = rng.randrange(20), set(present[:: rng.randrange(1, 5)])
        for graph in graphs:
            graph.add(number, vector, layers, effort, compares)
            if gone:
                graph.remove(gone)
        present = [one for one in [*present, number] if one != gone]
        asked = [
            (
                graph.entry, len(graph), graph.search_exact(vector, count), graph.search_exact(vector, count, 1),
                graph.search(vector, effort), graph.search(vector, effort, some.__contains__, 40),
            )
            for graph in graphs
        ]  # fmt: skip
        assert asked[0] == asked[1]
        if not number % 50:
            graphs = [graph.copy() for graph in graphs]
            assert _get_links(graphs[0], present) == _get_links(graphs[1], present)
    assert len(present) > 200
    for number in present:
        for graph in graphs:
            graph.remove(number)
        assert graphs[0].entry == graphs[1].entry


@pytest.mark.skipif(not NATIVE, reason="it is about the native engine")
def test_exception_in_a_filter_ends_the_search() -> None:
    graph = core.NativeVectorGraph(BITS, 64, 4)
    graph.add(1, bytes(8), 1, 10, True)
    with pytest.raises(ZeroDivisionError):
        graph.search(bytes(8), 10, lambda one: one / 0 > 1, 10)
    assert graph.search(bytes(8), 10) == [(0.0, 1)]
    with pytest.raises(ValueError):
        graph.search(bytes(16), 10)
    with pytest.raises(KeyError):
        graph.vector(2)
    assert graph.free(10) is None


@pytest.mark.parametrize("kind", [BYTES, FLOATS, BITS])
def test_copies_of_a_vector_do_not_form_an_island(monkeypatch: pytest.MonkeyPatch, kind: int) -> None:
    monkeypatch.setattr(vector_set, "_EXACT_SEARCH_BYTES", 0)
    rng, found, twin = random.Random(1), VectorSet(kind, _DIMENSIONS, 8), VectorSet(kind, _DIMENSIONS, 8)
    twin.graph = HnswGraph(kind, _DIMENSIONS, 8)
    vectors = [_make_random_vector(rng) for _ in range(8)]
    for at, vector in enumerate(rng.choices(vectors, k=240)):
        found.add(b"%d" % at, vector, 30)
        twin.add(b"%d" % at, vector, 30)
    assert [len(found.search(found.quantize(vector)[0], 240, 240)) for vector in vectors] == [240] * 8
    assert kind == FLOATS or _get_links(found.graph, found.by_id) == _get_links(twin.graph, twin.by_id)
