"""The short report for the terminal. No I/O."""

import textwrap
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate

from hashslot.formats.quantities import format_bytes, format_count
from hashslot.formats.tables import format_table
from hashslot.plan.problems import KINDS
from hashslot.plan.reports import layout_tables, wording
from hashslot.plan.reports.report import ClusterProblem, HotSpot, PlanReport, RemainingGroup, TagMatches, TagProposal

_MAX_PROBLEMS = 6
_MAX_HOT_SPOTS = 3
_MAX_WIDTH = 110


def format_text(report: PlanReport, emphasize: Callable[[str], str] = str) -> str:
    """Format `report` for a terminal. `emphasize` styles the section headings, such as "How many shards?"."""
    lines = format_sources(report)
    if report.tags:
        balance = [layout.busiest_to_mean for layout in report.layouts]
        lines.append(f"With the tags {' '.join(report.tags)}")
        lines += _format_matches(report.tag_matches, "  ")
        lines.append(f"  {wording.describe_balance(report, balance, report.untagged_busiest_to_mean)}")
    lines += ["", f"{emphasize('Will it run on a cluster?')} {wording.state_verdict(report)}", *_format_problems(report)]
    lines += format_doubts(report)
    if report.problems:
        lines += ["", emphasize("What would fix it?"), *format_proposals(report, report.proposals)]
        lines += (f"  {remedy}" for remedy in wording.list_remedies(report))
    lines += ["", emphasize("How many shards?"), *_format_layouts(report), "", *format_limits(report)]
    if (layout := layout_tables.choose_layout_to_balance(report)) is not None:
        lines += ["", emphasize("What should move?"), *(f"  {line}" for line in layout_tables.format_moves(report, layout))]
    return "\n".join(lines)


def format_sources(report: PlanReport) -> list[str]:
    """Return the lines that name the sources of `report` and give their totals."""
    return [
        ", ".join(f"{source.name} ({source.format})" for source in report.sources),
        wording.summarize_workload(report),
        *(f"Note: {note}" for note in wording.list_notes(report)),
    ]


def _shorten(text: str, width: int = _MAX_WIDTH) -> str:
    """Return `text`, cut to `width` characters."""
    return text if len(text) <= width else f"{text[: width - 3]}..."


def format_doubts(report: PlanReport) -> Iterator[str]:
    """Yield the wrapped lines that qualify the report's verdict: accepted problems, gaps in the check, and caveats."""
    for sentence in (*wording.describe_accepted(report), *report.doubts, *report.caveats):
        yield from textwrap.wrap(sentence, _MAX_WIDTH, initial_indent="  ", subsequent_indent="    ", break_on_hyphens=False)


def format_title(kind: str) -> str:
    """Return the heading for the problems of `kind`, with the name that `--accept` takes."""
    return f"{KINDS[kind].title} ({kind}):"


def _format_problems(report: PlanReport) -> Iterator[str]:
    """Yield the largest problems of each kind, and a line for each kind of warning."""
    for kind, problems in wording.group_by_kind(wording.merge_databases(report.problems)).items():
        yield f"  {format_title(kind)}"
        for problem in problems[:_MAX_PROBLEMS]:
            yield from _format_problem(problem)
        if others := problems[_MAX_PROBLEMS:]:
            count = sum(problem.count for problem in others)
            yield f"  {count:>9,}  in {format_count(len(others), 'more group')}, which -o report.html lists"
    for kind, warnings in wording.group_by_kind(report.warnings).items():
        commands = _shorten(", ".join(dict.fromkeys(warning.command for warning in warnings)), 60)
        yield f"  {format_title(kind)}"
        yield f"  {sum(warning.count for warning in warnings):>9,}  {commands}"


def _format_problem(problem: ClusterProblem) -> Iterator[str]:
    """Yield a report line with the count, command and key patterns of `problem`, then one with an example.

    The example is left out if it is only the command's name.
    """
    heading = _shorten(f"  {problem.count:>9,}  {problem.command or 'stored keys'} {' '.join(problem.patterns)}".rstrip())
    place = f"line {problem.line:,}" if problem.line else "such as"
    if problem.example == problem.command:
        yield f"{heading} ({place})" if problem.line else heading
    else:
        yield heading
        yield _shorten(f"{'':13}{place}: {problem.example}")


def format_proposals(
    report: PlanReport,
    proposals: Sequence[TagProposal],
    format_tags: Callable[[list[str]], str] = wording.format_tag_options,
) -> Iterator[str]:
    """Yield the report lines for each of `proposals`: its hash tags, what they fix, and their effect on the balance."""
    before = [layout.busiest_to_mean for layout in report.layouts]
    for index, proposal in enumerate(proposals):
        balance = wording.describe_balance(report, proposal.busiest_to_mean, before)
        yield f"  {'or ' if index else ''}{format_tags(proposal.tags)}"
        shown = [matches for earlier in proposals[:index] for matches in earlier.matches]
        yield from _format_matches([matches for matches in proposal.matches if matches not in shown], "    ")
        yield f"    {wording.describe_fixes(report, proposal)}; {balance}"
        yield from (f"    {caveat}" for caveat in wording.list_proposal_caveats(report, proposal))
        yield from _format_remaining(proposal.remaining)


def _format_matches(all_matches: Sequence[TagMatches], indent: str) -> Iterator[str]:
    """Yield report lines for each hash tag rule: an example key before and after renaming, and how many keys match."""
    for matches in all_matches:
        count = wording.describe_matches(matches)
        if not matches.keys:
            yield f"{indent}{matches.tag}  {count}"
        elif len(line := f"{indent}{matches.before} -> {matches.after} ({count})") <= _MAX_WIDTH:
            yield line
        else:
            yield from (f"{indent}{matches.before}", f"{indent}  -> {matches.after} ({count})")


def _format_remaining(remaining: Sequence[RemainingGroup]) -> Iterator[str]:
    """Yield report lines for the largest groups of operations that proposed hash tags do not fix, with their remedies."""
    for remedy in dict.fromkeys(map(wording.describe_remedy, remaining)):
        groups = [group for group in remaining if wording.describe_remedy(group) == remedy]
        for group in groups[:_MAX_PROBLEMS]:
            yield _shorten(f"    leaves {group.count:,}  {group.command} {' '.join(group.patterns)}")
        if others := groups[_MAX_PROBLEMS:]:
            count = sum(group.count for group in others)
            yield f"    leaves {count:,}  in {format_count(len(others), 'more group')}"
        yield from textwrap.wrap(
            remedy, _MAX_WIDTH, initial_indent=" " * 6, subsequent_indent=" " * 6, break_on_hyphens=False
        )


def _format_layouts(report: PlanReport) -> Iterator[str]:
    """Yield the tables with one row for each number of shards, and their explanation."""
    for index, columns in enumerate(layout_tables.build_tables(report)):
        if index:
            yield ""
        table = format_table(list(columns), zip(*columns.values(), strict=True), right=columns)
        yield from (f"  {line}" for line in table.splitlines())
    yield from (f"  {sentence}" for sentence in layout_tables.explain_tables(report))


def format_limits(report: PlanReport) -> Iterator[str]:
    """Yield report lines for the hottest and the largest keys and tags, and the most shards that would still help."""

    def describe_share(spot: HotSpot) -> str:
        """Format the share of all requests that go to the key or tag `spot`."""
        return wording.format_request_share(report, spot.requests)

    def describe_size(spot: HotSpot) -> str:
        """Format the memory of the key or tag `spot`."""
        return format_bytes(spot.memory)

    about = " (estimated)" if "hot_keys" in report.estimated else ""
    yield from _format_spots(f"Hottest keys{about}", report.hot_keys, describe_share)
    if report.metric == "requests":
        yield from _format_spots(f"Busiest tags{about}", report.hot_tags, describe_share)
    about = " (estimated)" if "large_tags" in report.estimated else ""
    yield from _format_spots(f"Largest tags{about}", report.large_tags, describe_size)
    yield from _format_spots(f"Largest keys{about}", report.large_keys, describe_size)
    yield from (f"  {sentence}" for sentence in wording.describe_limits(report))


def _format_spots(title: str, spots: Sequence[HotSpot], describe: Callable[[HotSpot], str]) -> Iterator[str]:
    """Yield one line with `title` and as many of the keys or tags in `spots` as fit. Yields nothing if it is empty.

    `describe` returns the text to put in parentheses after each name.
    """
    if spots:
        entries = (f"{_shorten(spot.name, 60)} ({describe(spot)})" for spot in spots[:_MAX_HOT_SPOTS])
        first, *longer = (f"  {title}: {text}" for text in accumulate(entries, "{}, {}".format))
        yield [first, *(line for line in longer if len(line) <= _MAX_WIDTH)][-1]
