"""The native geo handlers behave like the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from tests.node.native.handler_comparison import one_of, random_request, seeded_random, some_of
from tests.node.native.ordered_comparison import OrderedValueComparison

_TABLE = """
GEOADD k POINT MEMBER
GEOADD k ADD_OPTION POINT MEMBER POINT MEMBER
GEOPOS KEY MEMBERS
GEOHASH KEY MEMBERS
GEODIST KEY MEMBER MEMBER
GEODIST KEY MEMBER MEMBER UNIT
GEOSEARCH KEY FROMLONLAT POINT BYRADIUS LENGTH UNIT OPTIONS
GEOSEARCH KEY BYBOX LENGTH LENGTH UNIT FROMLONLAT POINT OPTIONS
GEOSEARCH KEY FROMMEMBER EXISTING BYRADIUS LENGTH UNIT OPTIONS
GEOSEARCH KEY FROMMEMBER EXISTING BYBOX LENGTH LENGTH UNIT OPTIONS
GEOSEARCHSTORE out KEY FROMLONLAT POINT BYRADIUS LENGTH UNIT STORE_OPTIONS
GEORADIUS KEY POINT LENGTH UNIT OPTIONS
GEORADIUS_RO KEY POINT LENGTH UNIT OPTIONS
GEORADIUSBYMEMBER KEY EXISTING LENGTH UNIT OPTIONS
GEORADIUSBYMEMBER_RO KEY EXISTING LENGTH UNIT OPTIONS
"""
_OPTIONS = (b"ASC", b"DESC", b"COUNT 3", b"COUNT 40", b"COUNT 5 ANY", b"WITHDIST", b"WITHHASH", b"WITHCOORD")
_LATITUDE_MAX = 85.05112878


@pytest.mark.parametrize("size", [40, 200])
@pytest.mark.parametrize(
    ("longitude", "latitude", "degrees"), [(13, 52, 0.01), (0, 0, 200), (180, -70, 3), (-180, 85, 1), (0, 0, 0.00001)]
)
def test_random_requests_match_the_python_handlers(longitude: float, latitude: float, degrees: float, size: int) -> None:
    random = seeded_random(f"geo {degrees} {size}")
    members = [b"p%d" % number for number in range(size)]

    def point(random: Random) -> list[bytes]:
        east = min(180, max(-180, longitude + random.uniform(-degrees, degrees)))
        north = min(_LATITUDE_MAX, max(-_LATITUDE_MAX, latitude + random.uniform(-degrees, degrees)))
        return [repr(east).encode(), repr(north).encode()]

    generators = {
        "KEY": one_of(*[b"k"] * 9, b"missing"),
        "POINT": point,
        "MEMBER": one_of(*members, b"new"),
        "MEMBERS": some_of(*members, b"unknown"),
        "EXISTING": one_of(*members),
        "ADD_OPTION": one_of(b"NX", b"XX", b"ch"),
        "UNIT": one_of(b"m", b"KM", b"km", b"mi", b"ft"),
        "LENGTH": lambda random: [b"%g" % (degrees * random.choice((0, 10, 100, 100_000)) * random.random())],
        "OPTIONS": lambda random: b" ".join(random.sample(_OPTIONS, random.randrange(4))).split(),
        "STORE_OPTIONS": lambda random: b" ".join(random.sample((*_OPTIONS[:5], b"STOREDIST"), 2)).split(),
    }
    engines = OrderedValueComparison(random)
    for member in members:
        assert engines.run(b"GEOADD", b"k", *point(random), member)
    for _ in range(300):
        request = random_request(random, _TABLE, generators)
        assert engines.run(*request, protocol=random.choice((2, 3))), request
        engines.compare(b"out", request)
    engines.compare(b"k")


def test_scores_that_are_not_geohashes_decode_alike() -> None:
    engines = OrderedValueComparison(seeded_random("geo scores"))
    for score in ("-1", "-1e30", "1e19", "1e30", "inf", "-inf", "0.5", "9007199254740993"):
        for request in (f"ZADD k {score} a 5 b", "GEOPOS k a", "GEOHASH k a", "GEODIST k a b"):
            engines.serve_natively(request)


@pytest.mark.parametrize(
    "request_text",
    [
        "GEOADD k 181 0 a",
        "GEOADD k GT 1 1 a",
        "GEOADD k NX XX 1 1 a",
        "GEODIST k a a yards",
        "GEOSEARCH k FROMMEMBER unknown BYRADIUS 1 m",
        "GEOSEARCH k FROMLONLAT 1 1 BYRADIUS -1 m",
        "GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 1 m ANY",
        "GEOSEARCH k FROMLONLAT 1 1 BYRADIUS 1 m BYBOX 1 1 m",
        "GEOSEARCH k FROMLONLAT 1 1 ASC WITHDIST",
        "GEORADIUS k 1 1 1 m BYRADIUS 1 m",
        "GEORADIUS k 1 1 1 m STORE k",
    ],
)
def test_errors_and_stores_are_left_to_python(request_text: str) -> None:
    engines = OrderedValueComparison(seeded_random("geo errors"))
    engines.serve_natively("GEOADD k 1 1 a")
    assert not engines.run(*request_text.encode().split())
