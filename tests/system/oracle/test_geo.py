"""Compare the geo commands with the real servers, using request tables and random maps. The result order is compared too."""

import random

import pytest

from tests.support.oracle.oracle import SEED, KnownDifference, Oracle
from tests.support.oracle.replies import ReplyTree
from tests.system.oracle.doubles import check_table_with_doubles, check_with_doubles

SICILY = "GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 13.583333 37.316667 Agrigento"

TABLES = {
    "geoadd": f"""
        {SICILY}
        GEOADD g 13.361389 38.115556 Palermo
        GEOADD g CH 13.361389 38.1 Palermo 14 38 New
        GEOADD g NX 1 1 Palermo 2 2 Other
        GEOADD g XX 1 1 Palermo 2 2 Nobody
        GEOADD g xx ch 2 1 Palermo
        GEOADD g CH NX 5 5 Fifth
        GEOADD g 180 85.05112878 ne -180 -85.05112878 sw 180 -85.05112878 se -180 85.05112878 nw 0 0 zero
        GEOADD g -0 -0 minus 1e-7 -1e-7 tiny 179.9999999 85.0511 edge
        ZRANGE g 0 -1 WITHSCORES
        GEOADD g 180.1 0 a
        GEOADD g -180.1 0 a
        GEOADD g 0 85.06 a
        GEOADD g 0 -85.06 a
        GEOADD g inf 0 a
        GEOADD g 0 -inf a
        GEOADD g 1e300 0 a
        GEOADD g x 0 a
        GEOADD g 0 x a
        GEOADD g nan 0 a
        GEOADD g '' 0 a
        GEOADD g 1 1 a 200 1 b
        GEOADD g 1 1
        GEOADD g 1 1 a 2
        GEOADD g NX XX 1 1 a
        GEOADD g NX CH XX
        GEOADD g NX 1 1
        GEOADD g GT 1 1 a
        GEOADD g INCR 1 1 a
        GEOADD nothing XX 1 1 a
        EXISTS nothing
        SET s v
        GEOADD s 1 1 a
        GEOADD s x 1 a
        GEOADD g
    """,
    "read": f"""
        {SICILY}
        GEOADD g 0 0 zero -179.5 -80 far 179.5 80 farther 0.5 0 east 0 0.5 north
        ZADD g 1 one 4503599627370495 last 4503599627370496 beyond 1.5 half 1e15 round
        GEOPOS g Palermo nothing Catania zero far farther east north one last round half
        GEOPOS g
        GEOPOS nothing a b
        GEOPOS nothing
        GEOHASH g Palermo nothing Catania zero far farther east north one last round
        GEOHASH g
        GEOHASH nothing a
        GEODIST g Palermo Catania
        GEODIST g Palermo Catania m
        GEODIST g Palermo Catania KM
        GEODIST g Palermo Catania mi
        GEODIST g Palermo Catania Ft
        GEODIST g Palermo Palermo
        GEODIST g far farther
        GEODIST g zero east
        GEODIST g zero north
        GEODIST g Palermo nothing
        GEODIST g nothing Palermo
        GEODIST nothing a b
        GEODIST nothing a b x
        GEODIST g Palermo Catania x
        GEODIST g Palermo Catania km x
        GEODIST g Palermo
        SET s v
        GEOPOS s a
        GEOPOS s
        GEOHASH s a
        GEODIST s a b
        GEODIST s a b x
    """,
    "geosearch": f"""
        {SICILY}
        GEOADD g 12.758489 38.788135 edge1 17.241510 38.788135 edge2 2.349 48.864 Paris
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ASC
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km DESC
        GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC WITHCOORD WITHDIST
        GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC WITHHASH
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 100 mi ASC WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 100000 ft ASC WITHDIST WITHCOORD WITHHASH
        GEOSEARCH g frommember Palermo byradius 0 m withdist
        GEOSEARCH g FROMMEMBER Palermo BYBOX 0 0 m WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1000 km ASC COUNT 2
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1000 km COUNT 2
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1000 km DESC COUNT 2
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1000 km COUNT 2 ANY
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1000 km COUNT 3 ANY ASC
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 5000 km COUNT 99
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1e9 km ASC WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS inf km ASC WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1e308 km ASC WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYBOX inf 1 km ASC
        GEOSEARCH g FROMMEMBER Palermo BYBOX 100 inf km ASC
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1e308 1e308 mi ASC
        GEOSEARCH g FROMLONLAT 0 85 BYRADIUS 1e6 km ASC
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1 1 km
        GEOSEARCH g FROMLONLAT 100 10 BYRADIUS 10 km
        GEOSEARCH nothing FROMLONLAT 15 37 BYRADIUS 200 km
        GEOSEARCH nothing FROMMEMBER x BYRADIUS 200 km
        GEOSEARCH g FROMMEMBER nobody BYRADIUS 200 km
        GEOSEARCH g FROMMEMBER Palermo FROMLONLAT 1 1 BYRADIUS 200 km
        GEOSEARCH g FROMLONLAT 1 1 FROMMEMBER Palermo BYRADIUS 200 km
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 200 km BYBOX 1 1 km
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1 1 km BYRADIUS 200 km
        GEOSEARCH g FROMMEMBER Palermo FROMMEMBER Catania BYRADIUS 10 km
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km BYRADIUS 200 km
        GEOSEARCH g FROMMEMBER Palermo ASC DESC WITHDIST
        geosearch g FROMMEMBER Palermo ASC DESC WITHDIST
        GEOSEARCH g BYRADIUS 10 km ASC WITHDIST
        GEOSEARCH nothing BYRADIUS 10 km ASC WITHDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km ANY
        GEOSEARCH nothing FROMMEMBER Palermo BYRADIUS 10 km ANY
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km COUNT 0
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km COUNT -1
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km COUNT x
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km COUNT
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km BOGUS
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km STORE d
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 10 km STOREDIST
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS x km
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS -1 km
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS nan km
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1 x
        GEOSEARCH g FROMMEMBER Palermo BYRADIUS -1 x
        GEOSEARCH g FROMMEMBER Palermo BYBOX x 1 km
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1 x km
        GEOSEARCH g FROMMEMBER Palermo BYBOX -1 1 km
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1 -1 x
        GEOSEARCH g FROMMEMBER Palermo BYBOX 1 1 x
        GEOSEARCH g FROMLONLAT 200 1 BYRADIUS 1 km
        GEOSEARCH g FROMLONLAT x 1 BYRADIUS 1 km
        SET s v
        GEOSEARCH s FROMLONLAT 1 1 BYRADIUS 1 km
        GEOSEARCH s BOGUS BOGUS BOGUS BOGUS BOGUS
    """,
    "store": f"""
        {SICILY}
        GEOSEARCHSTORE d g FROMLONLAT 15 37 BYRADIUS 200 km
        ZRANGE d 0 -1 WITHSCORES
        GEOSEARCHSTORE d g FROMLONLAT 15 37 BYBOX 400 400 km STOREDIST
        ZRANGE d 0 -1 WITHSCORES
        GEOSEARCHSTORE d g FROMLONLAT 15 37 BYRADIUS 200 mi ASC COUNT 1 STOREDIST
        ZRANGE d 0 -1 WITHSCORES
        GEOSEARCHSTORE d g FROMLONLAT 100 37 BYRADIUS 200 mi
        EXISTS d
        GEOSEARCHSTORE d g FROMLONLAT 100 37 BYRADIUS 200 mi
        SET d v EX 100
        GEOSEARCHSTORE d g FROMMEMBER Palermo BYRADIUS 100 km
        TTL d
        GEOSEARCHSTORE d nothing FROMMEMBER Palermo BYRADIUS 100 km
        EXISTS d
        GEOSEARCHSTORE g g FROMMEMBER Palermo BYRADIUS 100 km
        GEOSEARCHSTORE d g FROMMEMBER Palermo BYRADIUS 100 km WITHDIST
        GEOSEARCHSTORE d g FROMMEMBER Palermo BYRADIUS 100 km WITHCOORD
        geosearchstore d g FROMMEMBER Palermo BYRADIUS 100 km WITHHASH
        GEOSEARCHSTORE d g BYRADIUS 100 km ASC ASC ASC
        GEOSEARCHSTORE d g FROMMEMBER Palermo ASC ASC ASC
        GEOSEARCHSTORE d g FROMMEMBER Palermo BYRADIUS 1 km STORE x
        SET s v
        GEOSEARCHSTORE d s FROMMEMBER Palermo BYRADIUS 1 km
        GEOSEARCHSTORE s g FROMMEMBER Palermo BYRADIUS 1 km
        TYPE s
    """,
    "georadius": f"""
        {SICILY}
        GEORADIUS g 15 37 200 km
        GEORADIUS g 15 37 200 km WITHDIST WITHCOORD WITHHASH ASC
        GEORADIUS g 15 37 200 km COUNT 1 DESC
        GEORADIUS g 15 37 200 km COUNT 1 ANY
        GEORADIUS g 15 37 200 km STORE d
        ZRANGE d 0 -1 WITHSCORES
        GEORADIUS g 15 37 200 km STOREDIST d
        ZRANGE d 0 -1 WITHSCORES
        GEORADIUS g 15 37 200 km STORE e STOREDIST f
        EXISTS e f
        GEORADIUS g 15 37 200 km STORE d WITHDIST
        GEORADIUS g 15 37 200 km STORE
        GEORADIUS g 15 37 200 km STOREDIST
        GEORADIUS nothing 15 37 200 km STORE d
        EXISTS d
        GEORADIUS g 15 37 x km
        GEORADIUS g 15 37 -1 km
        GEORADIUS g 15 37 1 x
        GEORADIUS g 15 x 1 km
        GEORADIUS g 15 100 1 km
        GEORADIUS g 15 37 200 km BOGUS
        GEORADIUS g 15 37 200 km FROMMEMBER Palermo
        GEORADIUS g 15 37 200 km ANY
        GEORADIUS nothing 15 37 200 km
        GEORADIUS nothing x 37 200 km
        GEORADIUS_RO g 15 37 200 km WITHDIST
        GEORADIUS_RO g 15 37 200 km STORE d
        GEORADIUS_RO g 15 37 200 km STOREDIST d
        GEORADIUSBYMEMBER g Palermo 100 km WITHDIST
        GEORADIUSBYMEMBER g Palermo 200 km COUNT 2 DESC
        GEORADIUSBYMEMBER g nobody 100 km
        GEORADIUSBYMEMBER nothing a 100 km
        GEORADIUSBYMEMBER nothing a x km
        GEORADIUSBYMEMBER nothing a 1 km BOGUS
        GEORADIUSBYMEMBER nothing a 1 km ANY
        GEORADIUSBYMEMBER g Palermo x km
        GEORADIUSBYMEMBER g Palermo 100 x
        GEORADIUSBYMEMBER g Palermo 100 km STORE d
        ZRANGE d 0 -1
        GEORADIUSBYMEMBER g Palermo 100 km STOREDIST d
        ZRANGE d 0 -1 WITHSCORES
        GEORADIUSBYMEMBER nothing a 1 km STORE d
        EXISTS d
        GEORADIUSBYMEMBER_RO g Palermo 100 km ASC
        GEORADIUSBYMEMBER_RO g Palermo 100 km STORE d
        SET s v
        GEORADIUS s 15 37 200 km
        GEORADIUS s x 37 200 km
        GEORADIUSBYMEMBER s a 1 km
        GEORADIUS g 15 37 200
        GEORADIUSBYMEMBER g a 1
    """,
}

_DIFFERENT_ERROR_TEXT = "Valkey 9 names the member that is missing"
_POLYGONS = "Valkey 9 names BYPOLYGON too"
KNOWN_DIFFERENCES = {
    "GEOSEARCH g FROMMEMBER Palermo ASC DESC WITHDIST": KnownDifference("valkey", _POLYGONS),
    "geosearch g FROMMEMBER Palermo ASC DESC WITHDIST": KnownDifference("valkey", _POLYGONS),
    "GEOSEARCHSTORE d g FROMMEMBER Palermo ASC ASC ASC": KnownDifference("valkey", _POLYGONS),
    "GEOSEARCH g FROMMEMBER nobody BYRADIUS 200 km": KnownDifference("valkey", _DIFFERENT_ERROR_TEXT),
    "GEORADIUSBYMEMBER g nobody 100 km": KnownDifference("valkey", _DIFFERENT_ERROR_TEXT),
}


@pytest.mark.parametrize("name", TABLES)
def test_replies_match(oracle: Oracle, name: str) -> None:
    check_table_with_doubles(oracle, TABLES[name], KNOWN_DIFFERENCES)


def _generate_coordinate(rng: random.Random, limit: float, around: float | None) -> float:
    """Return a random coordinate within ±`limit`: near `around`, or anywhere if that is None."""
    value = rng.uniform(-limit, limit) if around is None else rng.gauss(around, limit / 60)
    return max(-limit, min(value, limit))


@pytest.mark.parametrize("spread", ["everywhere", "town"])
def test_searches_of_random_maps_match(oracle: Oracle, spread: str) -> None:
    """The same members are found in the same order, for shapes of all sizes, including near the poles and the date line."""
    rng = random.Random(SEED)
    center = (None, None) if spread == "everywhere" else (rng.uniform(-180, 180), rng.uniform(-80, 80))
    members = [
        (_generate_coordinate(rng, 180, center[0]), _generate_coordinate(rng, 85, center[1]), f"m{number}")
        for number in range(400)
    ]
    oracle.check("GEOADD", "g", *[text for member in members for text in member])
    oracle.check("ZRANGE", "g", 0, -1, "WITHSCORES")
    oracle.check("GEOHASH", "g", *[name for _, _, name in members])
    oracle.check("GEOPOS", "g", *[name for _, _, name in members])
    for _ in range(150):
        start: tuple[object, ...] = ("FROMMEMBER", f"m{rng.randrange(400)}")
        if rng.random() < 0.5:
            longitude, latitude = rng.uniform(-180, 180), rng.uniform(-85, 85)
            if rng.random() < 0.2:
                longitude = rng.choice([-180.0, 180.0, 0.0])
                latitude = rng.choice([-85.0, 85.0, 0.0, 66.5, -80.5])
            start = ("FROMLONLAT", longitude, latitude)
        reach = 10 ** rng.uniform(0, 4.5)
        shape: tuple[object, ...] = ("BYRADIUS", reach, "km")
        if rng.random() < 0.5:
            shape = ("BYBOX", reach, 10 ** rng.uniform(0, 4.5), rng.choice(["km", "mi"]))
        extra = rng.choice([(), (), ("ASC",), ("DESC", "WITHDIST"), ("COUNT", 5), ("COUNT", 7, "ANY")])
        oracle.check("GEOSEARCH", "g", *start, *shape, *extra)
    for first, second in zip(members[::2], members[1::2], strict=True):
        oracle.check("GEODIST", "g", first[2], second[2])


def test_arbitrary_scores_decode_to_the_same_positions(oracle: Oracle) -> None:
    """Uses a sorted set that was not created by GEOADD."""
    oracle.check("ZADD", "z", 0, "a", 1, "b", 2.75, "c", 2**52 - 1, "d", 123456789012345, "e")
    check_with_doubles(oracle, "GEOPOS", "z", *"abcde")
    check_with_doubles(oracle, "GEOHASH", "z", *"abcde")
    check_with_doubles(oracle, "GEOSEARCH", "z", "FROMMEMBER", "a", "BYRADIUS", 30000, "km", "WITHDIST", "WITHHASH", "ASC")


def test_distances_are_bulk_strings(oracle: Oracle) -> None:
    oracle.check("GEOADD", "g", 13.361389, 38.115556, "Palermo", 15.087269, 37.502669, "Catania")
    assert oracle.check("GEODIST", "g", "Palermo", "Catania", "km") == ReplyTree("$", b"166.2742")


# Polygons, which Redis 7.0 does not support ---------------------------------------------------------------------------

POLYGONS = """
    GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania 14 37 c 0 0 z
    GEOSEARCH g BYPOLYGON 4 10 30 20 30 20 40 10 40
    GEOSEARCH g BYPOLYGON 4 10 30 20 30 20 40 10 40 WITHDIST WITHCOORD WITHHASH ASC
    GEOSEARCH g BYPOLYGON 4 10 30 20 30 20 40 10 40 DESC COUNT 2 WITHDIST
    GEOSEARCH g COUNT 1 ANY BYPOLYGON 4 10 30 20 30 20 40 10 40
    GEOSEARCH g COUNT 1 BYPOLYGON 4 10 30 20 30 20 40 10 40
    GEOSEARCH g bypolygon 5 10 30 20 30 20 40 10 40 10 30
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 3 10 30 10 30 10 30
    GEOSEARCH g BYPOLYGON 4 10 40 20 30 20 40 10 30
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 BYPOLYGON 4 10 30 20 30 20 40 10 40
    GEOSEARCH nothing BYPOLYGON 3 10 30 20 30 20 40
    GEOSEARCH nothing BYPOLYGON 2 10 30 20 30 20 40
    GEOSEARCHSTORE d g BYPOLYGON 4 10 30 20 30 20 40 10 40 STOREDIST
    ZRANGE d 0 -1 WITHSCORES
    GEOSEARCHSTORE d g BYPOLYGON 4 10 30 20 30 20 40 10 40
    ZRANGE d 0 -1 WITHSCORES
    GEOSEARCHSTORE d g BYPOLYGON 4 10 30 20 30 20 40 10 40 WITHDIST
    GEOSEARCHSTORE d g BYPOLYGON 2 10 30 20 30
    GEOSEARCHSTORE d nothing BYPOLYGON 4 10 30 20 30 20 40 10 40
    EXISTS d
    GEOSEARCH g BYPOLYGON x 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 2147483647 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 2147483648 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON -2147483648 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON -2147483649 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 0 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20
    GEOSEARCH g BYPOLYGON 4 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 x
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 nan
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 200 40
    GEOSEARCH g BYPOLYGON 3 0 -90 20 30 20 40
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 40
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 km
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 ANY
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 COUNT 0
    GEOSEARCH g FROMLONLAT 1 1 BYPOLYGON 3 10 30 20 30 20 40
    GEOSEARCH g FROMMEMBER Palermo BYPOLYGON 3 10 30 20 30 20 40
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 FROMMEMBER Palermo
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 FROMLONLAT 1 1
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 BYRADIUS 10 km
    GEOSEARCH g BYPOLYGON 3 10 30 20 30 20 40 BYBOX 1 1 km
    GEOSEARCH g BYRADIUS 10 km BYPOLYGON 3 10 30 20 30 20 40
    GEOSEARCH g ASC DESC ASC DESC BYPOLYGON
    GEOSEARCH g ASC DESC ASC BYPOLYGON 3
    GEOSEARCH g ASC DESC ASC BYPOLYGON 3 4
    SET s v
    GEOSEARCH s BYPOLYGON 3 10 30 20 30 20 40
"""


def test_polygon_replies_match_valkey(valkey: Oracle) -> None:
    check_table_with_doubles(valkey, POLYGONS, {})


@pytest.mark.parametrize("reach", [0.5, 20.0, 80.0])
def test_searches_of_random_polygons_match_valkey(valkey: Oracle, reach: float) -> None:
    """Star-shaped and self-intersecting polygons of up to nine vertices, the size of a town, a country or a continent.

    Polygons around a pole are avoided: Valkey finds nothing in them, because their center is outside the Mercator
    range.
    """
    rng = random.Random(SEED)
    longitude, latitude = rng.uniform(-180, 180), rng.uniform(-30, 30)

    def random_position() -> tuple[float, float]:
        return _generate_nearby_coordinate(rng, longitude, 180, reach), _generate_nearby_coordinate(
            rng, latitude, 85, reach / 2
        )

    valkey.check("GEOADD", "g", *[text for number in range(400) for text in (*random_position(), f"m{number}")])
    for _ in range(60):
        vertices = [random_position() for _ in range(rng.randrange(3, 10))]
        extra = rng.choice([(), (), ("ASC",), ("DESC", "WITHDIST"), ("COUNT", 5), ("COUNT", 7, "ANY")])
        valkey.check(
            "GEOSEARCH",
            "g",
            "BYPOLYGON",
            len(vertices),
            *[coordinate for vertex in vertices for coordinate in vertex],
            *extra,
        )


def _generate_nearby_coordinate(rng: random.Random, center: float, limit: float, reach: float) -> float:
    """Return a random coordinate within `reach` of `center`, clamped to ±`limit`."""
    return max(-limit, min(rng.uniform(center - reach, center + reach), limit))
