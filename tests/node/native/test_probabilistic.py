"""The native handlers of filters and sketches give the same replies and values as the Python handlers."""

from __future__ import annotations

from random import Random

import pytest

from tests.node.native.handler_comparison import core, one_of, random_request, seeded_random
from tests.node.native.value_comparison import ValueComparison
from tests.support.generators.legacy_probabilistic import LEGACY_PAYLOADS

_REQUESTS = {
    "bf.": """
        BF.RESERVE KEY FRACTION SIZE
        BF.ADD KEY ITEM
        BF.MADD KEY ITEMS
        BF.INSERT KEY items ITEMS
        BF.INSERT KEY CAPACITY SIZE ERROR FRACTION EXPANSION SMALL OPTION items ITEMS
        BF.EXISTS KEY ITEM
        BF.MEXISTS KEY ITEMS
        BF.CARD KEY
        BF.INFO KEY
    """,
    "cf.": """
        CF.RESERVE KEY SIZE
        CF.RESERVE KEY SIZE BUCKETSIZE SMALL MAXITERATIONS SIZE EXPANSION SMALL
        CF.ADD KEY ITEM
        CF.ADDNX KEY ITEM
        CF.INSERT KEY CAPACITY SIZE items ITEMS
        CF.INSERTNX KEY OPTION items ITEMS
        CF.EXISTS KEY ITEM
        CF.MEXISTS KEY ITEMS
        CF.COUNT KEY ITEM
        CF.DEL KEY ITEM
        CF.INFO KEY
    """,
    "cms.": """
        CMS.INITBYDIM KEY 7 3
        CMS.INITBYPROB KEY FRACTION FRACTION
        CMS.INITBYDIM KEY 7 SMALL
        CMS.INCRBY KEY ITEM SIZE
        CMS.INCRBY KEY ITEM SMALL ITEM COUNT
        CMS.QUERY KEY ITEMS
        CMS.MERGE KEY 1 KEY
        CMS.MERGE KEY SMALL KEY KEY WEIGHTS SMALL COUNT
        CMS.INFO KEY
    """,
    "topk.": """
        TOPK.RESERVE KEY SIZE
        TOPK.RESERVE KEY SMALL SIZE SMALL FRACTION
        TOPK.ADD KEY ITEMS
        TOPK.INCRBY KEY ITEM SIZE ITEM COUNT
        TOPK.QUERY KEY ITEMS
        TOPK.COUNT KEY ITEMS
        TOPK.LIST KEY
        TOPK.LIST KEY WITHCOUNT
        TOPK.INFO KEY
    """,
    "tdigest.": """
        TDIGEST.CREATE KEY COMPRESSION SIZE
        TDIGEST.RESET RARE
        TDIGEST.ADD KEY NUMBER
        TDIGEST.ADD KEY NUMBERS
        TDIGEST.ADD KEY NUMBERS NUMBERS NUMBERS
        TDIGEST.MERGE KEY 2 KEY KEY
        TDIGEST.MERGE KEY SMALL KEY COMPRESSION SIZE OVERRIDE
        TDIGEST.MIN KEY
        TDIGEST.MAX KEY
        TDIGEST.QUANTILE KEY FRACTION FRACTION
        TDIGEST.CDF KEY NUMBERS
        TDIGEST.RANK KEY NUMBERS
        TDIGEST.REVRANK KEY NUMBERS
        TDIGEST.BYRANK KEY SMALL SIZE
        TDIGEST.BYREVRANK KEY SIZE COUNT
        TDIGEST.TRIMMED_MEAN KEY FRACTION FRACTION
        TDIGEST.INFO KEY
    """,
}
_KEYS = (b"a", b"b")


def generate_item(rng: Random) -> bytes:
    number = int(rng.expovariate(0.03))
    return b"%d" % number * (number % 12)


def generate_number(rng: Random) -> bytes:
    if rng.random() < 0.02:
        return rng.choice(b"0 -0 0 -0 1.7e308 -1.7e308 5e-324 inf nan x".split())
    return b"%d" % rng.randrange(-5, 20) if rng.random() < 0.5 else b"%r" % rng.gauss(0, 10)


_GENERATORS = {
    "KEY": one_of(*_KEYS),
    "RARE": one_of(b"a", *[b"missing"] * 3),
    "ITEM": lambda rng: [generate_item(rng)],
    "ITEMS": lambda rng: [generate_item(rng) for _ in range(rng.randrange(9))],
    "NUMBER": lambda rng: [generate_number(rng)],
    "NUMBERS": lambda rng: [generate_number(rng) for _ in range(rng.randrange(9))],
    "FRACTION": lambda rng: [rng.choice((b"0", b"1", b"0.9", b"0.25", b"1e-9", b"2", *[b"%.3f" % rng.random()] * 9))],
    "SIZE": one_of(*b"1 4 5 10 10 30 100 300 0".split()),
    "SMALL": one_of(*b"0 1 1 2 2 3 5 -1".split()),
    "COUNT": one_of(*b"0 1 2 7 1000 100000 100001 2147483647 4294967295 9223372036854775807 -1 x".split()),
    "OPTION": one_of(b"NOCREATE", b"nonscaling", b"CAPACITY"),
}


@pytest.mark.parametrize("prefix", _REQUESTS)
def test_generated_requests_give_the_same_results(prefix: str) -> None:
    engines, rng = ValueComparison(), seeded_random(prefix)
    for _ in range(3000):
        request = random_request(rng, _REQUESTS[prefix], _GENERATORS)
        if not engines.plain.run("EXISTS", b"a") and rng.random() < 0.5:  # The first two lines can create a key.
            request = random_request(rng, "\n".join(_REQUESTS[prefix].strip().splitlines()[:2]), _GENERATORS)
        elif rng.random() < 0.03:
            request = rng.choice(([b"DEL", request[1]], [b"PEXPIREAT", request[1], b"%d" % (1 << 50)]))
        protocol = rng.choice((2, 3))
        is_served = engines.run(*request, protocol=protocol)
        engines.served[request[0]] += is_served
        for key in _KEYS:
            engines.compare(key, request)
        if not is_served:
            engines.plain.wire(*request)
            engines.copy_to_native()
    names = [name for name in core.list_native_commands() if name.startswith(prefix)]
    assert names and [name for name in names if not engines.served[name.upper().encode()]] == []


@pytest.mark.parametrize(
    ("kind", "line"),
    [
        ("MBbloom--", "BF.ADD k x"),
        ("MBbloomCF", "CF.ADD k x"),
        ("CMSk-TYPE", "CMS.QUERY k x"),
        ("TopK-TYPE", "TOPK.ADD k x"),
    ],
)
def test_legacy_values_and_other_types_are_left_to_python(kind: str, line: str) -> None:
    engines = ValueComparison()
    for setup in (("RESTORE", "k", 0, LEGACY_PAYLOADS[kind][0]), ("SET", "k", "text")):
        engines.plain.run(*setup)
        engines.copy_to_native()
        assert not engines.run(*line.encode().split())


def test_digest_views_of_both_engines_follow_changes_by_the_other() -> None:
    engines = ValueComparison()
    engines.serve(b"TDIGEST.CREATE", b"k")
    engines.serve(b"TDIGEST.ADD", b"k", b"1")
    digest = engines.keyspace.by_slot[0][b"k"]
    assert digest.view().total == 1 and engines.run(b"TDIGEST.ADD", b"k", b"2") and digest.view().total == 2
    assert engines.run(b"TDIGEST.CDF", b"k", b"2")
    digest.add(3.0)
    engines.plain.run("TDIGEST.ADD", "k", 3)
    assert engines.run(b"TDIGEST.CDF", b"k", b"2")
