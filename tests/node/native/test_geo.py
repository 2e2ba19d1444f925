"""Both forms of the geo kernels give the same results."""

import math
from random import Random

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.settings.config import Config
from hashslot.node.types import geohash
from hashslot.node.types.geohash import LATITUDE_MAX, Box, Circle, Position
from hashslot.node.types.tables import score_tables
from hashslot.node.types.zset import ZSet
from tests.support.harness import make_scored_buffer
from tests.support.seeds import FUZZ_SEED

pytestmark = pytest.mark.skipif(not NATIVE, reason="the native engine is not in use")


@pytest.fixture(autouse=True)
def native_tables(monkeypatch: pytest.MonkeyPatch) -> None:
    from hashslot.node.types.tables.native_tables import NativeScoreTable

    monkeypatch.setattr(score_tables, "_table_class", NativeScoreTable)


@pytest.mark.parametrize("size", [40, 200])
@pytest.mark.parametrize(
    ("longitude", "latitude", "degrees"), [(13, 52, 0.01), (0, 0, 200), (180, -70, 3), (-180, 85, 1), (0, 0, 0.00001)]
)
def test_both_forms_agree_on_random_points_and_shapes(longitude: float, latitude: float, degrees: float, size: int) -> None:
    random = Random(f"{FUZZ_SEED} {degrees} {size}")

    def choose_point() -> Position:
        east, north = longitude + random.uniform(-degrees, degrees), latitude + random.uniform(-degrees, degrees)
        return min(180.0, max(-180.0, east)), min(LATITUDE_MAX, max(-LATITUDE_MAX, north))

    def choose_length() -> float:
        return degrees * random.choice((0, 10, 100, 100_000, 1e300, math.inf)) * random.random()

    points = [choose_point() for _ in range(size)]
    for point in points:
        assert geohash.encode(point) == geohash._encode(point)
        assert geohash.encode(point, 90.0) == geohash._encode(point, 90.0)
        distance = geohash.distance_m(point, points[0])
        assert distance == geohash._distance_m(point, points[0])
        assert geohash.format_distance(distance) == geohash._format_distance(distance)
        for angle in (*point, point[0] / 1e15, -0.0, -1e-20, 180.0, -100.0):
            assert geohash.format_coordinate(angle) == geohash._format_coordinate(angle)
    scores = {(b"p\0\1" * size)[:index]: float(geohash.encode(points[index // 2])) for index in range(size)}
    zset = ZSet.from_members(make_scored_buffer(scores.items()), Config())
    for _ in range(100):
        center, unit_m = choose_point(), random.choice((1.0, 1000.0, 0.3048))
        shapes = Circle(center, choose_length(), unit_m), Box(center, choose_length(), choose_length(), unit_m)
        options = random.choice((0, 0, 5, 2**63 - 1)), random.choice((-1, 0, 1)), random.choice((0, 3, 2**63 - 1))
        for shape in shapes:
            assert list(geohash.find_in_circle_or_box(zset, shape, *options)) == geohash.find_in_any_shape(
                zset, shape, *options
            )


@pytest.mark.parametrize("score", [-1, -1e30, 1e19, 1e30, math.inf, -math.inf, 0.5, 9007199254740993.0])
def test_scores_that_are_not_geohashes_decode_alike(score: float) -> None:
    assert geohash.decode_coordinates(score) == geohash._decode_coordinates(score)


@pytest.mark.parametrize("distance", [0.0, 5e-324, 0.00005, 0.03125, 0.09375, 0.99995, 1e14 - 1, 1e14, 1e300])
def test_distances_are_rounded_alike(distance: float) -> None:
    assert geohash.format_distance(distance) == geohash._format_distance(distance)
