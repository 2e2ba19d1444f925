"""Generated queries of all dialects, against the recorded replies of Redis Stack 7.4."""

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.syntax import parse_query
from tests.support.search_grammar import comparison
from tests.support.search_grammar.queries import Difference
from tests.support.tools import ROOT


def test_generated_queries_match_the_recording_apart_from_the_listed_differences():
    """After a change to the generator, run `python -m tests.bench.search_grammar --record`."""
    recorded = dict(map(str.split, comparison.RECORDING.read_text(encoding="ascii").splitlines()))
    report = comparison.Report()
    comparison.Comparison(
        comparison.RECORDED_SEED, lambda request: recorded.get(comparison.hash_request(request), "not recorded")
    ).run(comparison.RECORDED_COUNT, report)
    assert report.unexplained == []
    assert report.outcomes["equal: matches"] > comparison.RECORDED_COUNT * 0.45


def test_manual_lists_every_accepted_difference():
    section = (ROOT / "docs/search.md").read_text(encoding="utf-8").partition("## Differences")[2].partition("\n## ")[0]
    assert [each for each in Difference if each.value not in " ".join(section.split())] == []


@pytest.mark.parametrize("dialect", [1, 2])
@pytest.mark.parametrize("query", [b"@g:{covid-19*}", b"@g:{2024-01-05*}"])
def test_tag_prefix_is_refused_unless_its_hyphens_are_escaped(query, dialect):
    with pytest.raises(CommandError, match="Syntax error"):
        parse_query(query, dialect, {})
    assert parse_query(query.replace(b"-", rb"\-"), dialect, {}).tags[0].text == query[4:-2]


@pytest.mark.parametrize("query", [b"@g:{w're*'}", b"@g:{w | w'a?\"b' | w x} @n:[1 2]"])
def test_wildcard_in_tags_also_works_in_dialect_1(query):
    assert parse_query(query, 1, {}) == parse_query(query, 2, {})
