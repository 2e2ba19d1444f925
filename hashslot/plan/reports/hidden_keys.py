"""Remove the names of keys from a report, so that it can be shared. No I/O.

Patterns and tags are hidden too, because an ID that occurs rarely, such as a customer's name, stays in its pattern.
"""

import re

from hashslot.plan.records import EMPTY_KEY
from hashslot.plan.reports.report import PlanReport
from hashslot.plan.tagging.candidates import PREFIX_ALL_KEYS

_SEGMENT = re.compile(r"(?!^\+\{)[^:*{}]+")
_PROPOSED_PREFIX = PREFIX_ALL_KEYS.strip("+*")
_CAUSE = re.compile(r"(key |hash tag )(.*)")


def hide_key_names(report: PlanReport) -> None:
    """Replace each segment of the keys in `report` by a placeholder, so that `user:*:cart` becomes `k1:*:k2`."""
    placeholders: dict[str, str] = {}

    def hide(name: str) -> str:
        """Anonymize the key or pattern `name` by replacing its segments with placeholders.

        The label for the empty key and the generic hash tag prefix that the report proposes are kept.
        """
        if name in (PREFIX_ALL_KEYS, EMPTY_KEY):
            return name
        if name.startswith(_PROPOSED_PREFIX):
            return _PROPOSED_PREFIX + replace_segments(name.removeprefix(_PROPOSED_PREFIX))
        return replace_segments(name)

    def replace_segments(name: str) -> str:
        """Replace each segment of the key `name` with a placeholder such as `k1`, always the same for equal segments."""
        return _SEGMENT.sub(lambda match: placeholders.setdefault(match[0], f"k{len(placeholders) + 1}"), name)

    # A server's error may name a key.
    report.blind_spots = [text.partition(", because ")[0] for text in report.blind_spots]
    for problem in (*report.problems, *report.warnings):
        problem.patterns, problem.example = list(map(hide, problem.patterns)), problem.command
    for accepted in report.accepted:
        parts = accepted.rule.split(":", 2)
        accepted.rule = ":".join([*parts[:2], *map(hide, parts[2:])])
    report.tags = list(map(hide, report.tags))
    for proposal in report.proposals:
        proposal.tags = list(map(hide, proposal.tags))
        for group in proposal.remaining:
            group.patterns = list(map(hide, group.patterns))
            group.separate = list(map(hide, group.separate))
    for matches in (*report.tag_matches, *(each for proposal in report.proposals for each in proposal.matches)):
        matches.tag, matches.before, matches.after = map(hide, (matches.tag, matches.before, matches.after))
    for spot in (*report.hot_keys, *report.hot_tags, *report.large_keys, *report.large_tags):
        spot.name = hide(spot.name)
    for limit in report.limits:
        limit.cause = cause[1] + hide(cause[2]) if (cause := _CAUSE.fullmatch(limit.cause)) else ""
    report.hides_keys = True
