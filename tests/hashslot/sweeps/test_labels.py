"""A scenario receives a URL as it was given, and its results show it without the password."""

from hashslot import simulate
from hashslot.sweeps.cli import parse_assignments


def test_urls_that_differ_only_in_their_passwords_stay_apart_in_the_results() -> None:
    def scenario(url: str = "") -> dict[str, int]:
        return {"length": len(url)}

    report = simulate.run(scenario, url=["redis://:a@db", "redis://:bb@db", "redis://db/2"])
    assert [(run.parameters["url"], run.figures["length"]) for run in report.runs] == [
        ("redis://:PASSWORD@db #1", 13),
        ("redis://:PASSWORD@db #2", 14),
        ("redis://db/2", 12),
    ]


def test_comma_in_a_login_does_not_start_another_value() -> None:
    given = parse_assignments(["of=redis://a:1,redis://:x,y@b,c:1"], dict.fromkeys(("shards", "replicas", "nodes")))
    assert given == {"of": ["redis://a:1", "redis://:x,y@b", "c:1"]}
