"""The full report as one web page, without scripts or external files. All text is escaped. No I/O."""

from collections.abc import Iterable, Iterator, Sequence
from html import escape

from hashslot.formats.charts import draw_bar_chart
from hashslot.formats.quantities import format_bytes, format_count
from hashslot.placement.slot_loads import METRIC_NOUNS
from hashslot.plan.problems import KINDS
from hashslot.plan.reports import layout_tables, wording
from hashslot.plan.reports.report import ClusterProblem, HotSpot, PlanReport, ShardLayout, ShardLoad, TagMatches, TagProposal

_MAX_PROBLEMS = 100
_OPEN_PROBLEMS = 8
_MAX_CHARTED_SHARDS = 32
_UNBALANCED = "before balancing"
_HEAD = """<!doctype html>
<html lang="en"><head><meta charset="utf-8"><meta name="viewport" content="width=device-width,initial-scale=1">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>hashslot plan</title><style>
:root{color-scheme:light dark;--ink:#1c2128;--dim:#57606a;--line:#d8dee4;--box:#f4f6f8;--yes:#146c2e;--no:#b3261e}
@media(prefers-color-scheme:dark){:root{--ink:#e6edf3;--dim:#a3adb8;--line:#39414b;--box:#1e242c;--yes:#6fd58a;--no:#ff948c}}
body{font:16px/1.5 system-ui,sans-serif;color:var(--ink);background:Canvas;
max-width:56rem;margin:0 auto;padding:1rem 1rem 4rem}
h1{font-size:1.6rem;margin-bottom:0}h2{font-size:1.3rem;margin:2.5rem 0 .5rem}h3{font-size:1rem;margin:1.5rem 0 .5rem}
p,li,code{overflow-wrap:anywhere}code{font:.875em ui-monospace,monospace;unicode-bidi:plaintext}
td code{display:inline-block;margin-right:.6em}.dim,th{color:var(--dim)}
.yes,.no,.uncertain,.unknown{font-size:1.15rem;font-weight:600;margin:.25rem 0}.yes{color:var(--yes)}.no{color:var(--no)}
.box{background:var(--box);border-radius:6px;padding:.6rem .9rem}
.scroll{overflow-x:auto;margin:.5rem 0}svg{display:block;width:100%;min-width:34rem;max-width:760px;height:auto}
table{border-collapse:collapse;width:100%;font-size:.9rem;font-variant-numeric:tabular-nums}
th,td{padding:.35rem .6rem;border-bottom:1px solid var(--line);text-align:right;vertical-align:top;white-space:nowrap}
th{font-weight:500;white-space:normal;vertical-align:bottom}.text{text-align:left;white-space:normal;width:100%}
pre{margin:0;font:.875em/1.5 ui-monospace,monospace}details{margin:.5rem 0}summary{cursor:pointer;padding:.25rem 0}
</style></head><body><main>"""


def format_html(report: PlanReport) -> str:
    """Return `report` as a web page."""
    sources = ", ".join(f"{_code(source.name)} ({escape(source.format)})" for source in report.sources)
    parts = [
        _HEAD,
        f'<h1>Cluster plan</h1><p class="dim">{sources}<br>{escape(wording.summarize_workload(report))}</p>',
        *(f'<p class="box">{escape(note)}</p>' for note in wording.list_notes(report)),
        *_format_given_tags(report),
        *_format_problems(report),
        *_format_fixes(report),
        *_format_layouts(report),
        *_format_limits(report),
        *_format_moves(report),
        "</main></body></html>\n",
    ]
    return "\n".join(parts)


def _code(text: str) -> str:
    """Return `text` as a code element."""
    return f"<code>{escape(text)}</code>"


def _format_table(headings: Sequence[str], rows: Iterable[Sequence[str]], text_column: int | None = None) -> str:
    """Return a table whose cells are HTML. All columns but `text_column` hold numbers."""

    def format_row(cells: Sequence[str], tag: str) -> str:
        """Return an HTML table row of `cells`. `tag` is "th" for headings or "td" for data."""
        classes = [' class="text"' if index == text_column else "" for index in range(len(cells))]
        return "<tr>" + "".join(f"<{tag}{each}>{cell}</{tag}>" for cell, each in zip(cells, classes, strict=True)) + "</tr>"

    body = "".join(format_row(row, "td") for row in rows)
    return _make_scrollable(f"<table><thead>{format_row(headings, 'th')}</thead><tbody>{body}</tbody></table>")


def _make_scrollable(content: str) -> str:
    """Return the HTML `content` in a box that scrolls on a narrow screen, also by keyboard."""
    return f'<div class="scroll" tabindex="0">{content}</div>'


def _format_given_tags(report: PlanReport) -> Iterator[str]:
    """Yield HTML that shows the hash tags that the user has given, if any, and their effect on the shards' balance."""
    if report.tags:
        after = [layout.busiest_to_mean for layout in report.layouts]
        balance = wording.describe_balance(report, after, report.untagged_busiest_to_mean)
        tags = " ".join(map(_code, report.tags))
        yield f'<p class="box">With the tags {tags}, {balance}.</p>'
        yield _format_matches(report.tag_matches)


def _format_matches(all_matches: Sequence[TagMatches]) -> str:
    """Return an HTML table of hash tag rules, each with an example of a renamed key and the number of matching keys."""
    rows = []
    for matches in all_matches:
        option, count = _code(wording.format_tag_options([matches.tag])), escape(wording.describe_matches(matches))
        example = f'<span class="dim">{_code(matches.before)}&rarr;&ensp;{_code(matches.after)}</span>'
        rows.append([f"{option}<br>{example}", count] if matches.keys else [f"{option}<br><b>{count}</b>", "0 keys"])
    return _format_table(["tag, and one key before and after", "matches"], rows, 0)


def _format_problems(report: PlanReport) -> Iterator[str]:
    """Yield the HTML of the section "Will it run on a cluster?"."""
    yield f'<h2>Will it run on a cluster?</h2><p class="{report.verdict}">{escape(wording.state_verdict(report))}</p>'
    yield from (f'<p class="box">{escape(text)}</p>' for text in (*wording.describe_accepted(report), *report.doubts))
    yield from (f'<p class="dim">{escape(caveat)}</p>' for caveat in report.caveats)
    for kind, problems in wording.group_by_kind([*wording.merge_databases(report.problems), *report.warnings]).items():
        yield f"<h3>{escape(KINDS[kind].title)}</h3>"
        shown = 0 if KINDS[kind].is_warning else _OPEN_PROBLEMS
        if shown:
            yield _format_problem_table(report, problems[:shown])
        if others := problems[shown:]:
            count = sum(problem.count for problem in others)
            groups = format_count(len(others), "more group" if shown else "group")
            yield f"<details><summary>{count:,} in {groups}</summary>"
            yield _format_problem_table(report, others[:_MAX_PROBLEMS])
            yield "<p>--json lists the smaller ones too.</p></details>" if len(others) > _MAX_PROBLEMS else "</details>"


def _format_problem_table(report: PlanReport, problems: Sequence[ClusterProblem]) -> str:
    """Return a table of `problems`, with an example of each."""
    rows = []
    for problem in problems:
        place = [f"line {problem.line:,}" if problem.line else "such as"]
        if len(report.sources) > 1:
            place.insert(0, problem.source)
        what = f"<b>{escape(problem.command or 'Stored keys')}</b> {' '.join(map(_code, problem.patterns))}"
        example = f'<span class="dim">{escape(", ".join(place))}: {_code(problem.example)}</span>'
        rows.append([f"{problem.count:,}", f"{what}<br>{example}" if problem.example else what])
    return _format_table(["count", "command, key patterns and an example"], rows, 1)


def _format_fixes(report: PlanReport) -> Iterator[str]:
    """Yield the HTML of the section "What would fix it?", unless there are no problems."""
    if not report.problems:
        return
    yield "<h2>What would fix it?</h2>"
    if report.proposals:
        yield "<p>Keys with the same hash tag, the part in braces, share a slot. The figures show what that costs: the"
        yield "busiest shard as a multiple of the mean. To try a proposal, run the command again with its options.</p>"
        rows = [["As it is", *(f"{layout.busiest_to_mean:.2f}" for layout in report.layouts)]]
        for number, proposal in enumerate(report.proposals, 1):
            balance = (f"{each:.2f}" for each in proposal.busiest_to_mean)
            rows.append([f"Proposal {number} {wording.describe_fixes(report, proposal)}", *balance])
        yield _format_table(["hash tags", *(f"{each.shards}&nbsp;shards" for each in report.layouts)], rows, 0)
        for number, proposal in enumerate(report.proposals, 1):
            yield f"<h3>Proposal {number}</h3>"
            yield from _format_proposal(report, proposal)
    if remedies := wording.list_remedies(report):
        heading = "<h3>Other changes</h3>" if report.proposals else ""
        items = "".join(f"<li>{escape(remedy)}</li>" for remedy in remedies)
        yield f"{heading}<ul>{items}</ul>"


def _format_proposal(report: PlanReport, proposal: TagProposal) -> Iterator[str]:
    """Yield the HTML for a hash tag `proposal`: its caveats, its tags, and the operations that it does not fix."""
    yield from (f"<p>{escape(caveat)}</p>" for caveat in wording.list_proposal_caveats(report, proposal))
    if proposal.matches:
        yield _format_matches(proposal.matches)
    rows = []
    for group in proposal.remaining[:_MAX_PROBLEMS]:
        what = f"<b>{escape(group.command)}</b> {' '.join(map(_code, group.patterns))}"
        rows.append([f"{group.count:,}", f'{what}<br><span class="dim">{escape(wording.describe_remedy(group))}</span>'])
    if rows:
        groups = format_count(len(proposal.remaining), "group")
        yield f"<details{' open' if len(rows) <= _OPEN_PROBLEMS else ''}><summary>It leaves {groups}</summary>"
        yield _format_table(["count", "command, key patterns and what to do"], rows, 1) + "</details>"


def _list_shares(shards: Sequence[ShardLoad], metric: str) -> list[float]:
    """Return the percentage of `metric` that each of `shards` has."""
    total = sum(getattr(shard, metric) for shard in shards) or 1
    return [100 * getattr(shard, metric) / total for shard in shards]


def _list_largest_shares(layouts: Sequence[ShardLayout], metric: str, balanced_name: str) -> dict[str, list[float | None]]:
    """Return a chart's series with the largest percentage of `metric` that a shard has in each of `layouts`.

    The series `balanced_name` has no bar for a layout that could not be balanced, and is left out if none could.
    """
    bars: dict[str, list[float | None]] = {
        _UNBALANCED: [max(_list_shares(layout.per_shard, metric)) for layout in layouts],
        balanced_name: [
            None if layout.balanced.problem else max(_list_shares(layout.balanced.per_shard, metric)) for layout in layouts
        ],
        "mean": [100 / layout.shards for layout in layouts],
    }
    return {name: shares for name, shares in bars.items() if any(share is not None for share in shares)}


def _format_layouts(report: PlanReport) -> Iterator[str]:
    """Yield the HTML of the section "How many shards?": a chart and a table of all layouts, and the details of each."""
    labelled, metric = layout_tables.label_layouts(report), report.metric
    layouts = list(labelled.values())
    label = f"% of all {METRIC_NOUNS[metric]}"
    yield "<h2>How many shards?</h2>"
    yield from (f"<p>{escape(sentence)}</p>" for sentence in wording.describe_limits(report))
    bars = _list_largest_shares(layouts, metric, "balanced")
    yield _make_scrollable(draw_bar_chart("The busiest shard", "shards", label, list(labelled), bars))
    if report.memory and metric != "memory":
        bars = _list_largest_shares(layouts, "memory", f"balanced by {metric}")
        yield _make_scrollable(draw_bar_chart("The fullest shard", "shards", "% of all memory", list(labelled), bars))
    tables = layout_tables.build_tables(report)
    tables[0]["moved to balance"] = [
        "-" if layout.balanced.problem else wording.describe_moved(report, layout.balanced.moved) for layout in layouts
    ]
    yield from (_format_table(list(columns), zip(*columns.values(), strict=True)) for columns in tables)
    yield from (f'<p class="dim">{escape(sentence)}</p>' for sentence in layout_tables.explain_tables(report))
    for name, layout in labelled.items():
        yield f"<details><summary>Each shard of {name}</summary>"
        yield from _format_layout(report, layout, label)
        yield "</details>"


def _format_layout(report: PlanReport, layout: ShardLayout, label: str) -> Iterator[str]:
    """Yield an HTML bar chart and tables of each shard's load in `layout`. `label` is the title of the load axis."""
    placements = {_UNBALANCED: layout.per_shard}
    if not layout.balanced.problem:
        placements["balanced"] = layout.balanced.per_shard
    if layout.shards <= _MAX_CHARTED_SHARDS:
        bars = {name: _list_shares(shards, report.metric) for name, shards in placements.items()}
        numbers = [str(index + 1) for index in range(layout.shards)]
        yield _make_scrollable(draw_bar_chart(f"Each shard of {layout.shards}", "shard", label, numbers, bars))
    metrics = wording.list_known_metrics(report)
    for name, shards in placements.items():
        rows = [
            [escape(node), f"{shard.slots:,}", *(wording.format_metric(each, getattr(shard, each)) for each in metrics)]
            for node, shard in zip(layout.nodes, shards, strict=True)
        ]
        yield f"<h3>{name.capitalize()}</h3>"
        yield _format_table(["shard", "slots", *(METRIC_NOUNS[each] for each in metrics)], rows)


def _format_limits(report: PlanReport) -> Iterator[str]:
    """Yield the HTML tables of the hottest and the largest keys and hash tags."""
    about = " (estimated)" if "hot_keys" in report.estimated else ""
    yield from _format_spots(report, f"Hottest keys{about}", "key", report.hot_keys)
    if report.metric == "requests":
        yield from _format_spots(report, f"Busiest hash tags{about}", "hash tag", report.hot_tags)
    about = " (estimated)" if "large_tags" in report.estimated else ""
    yield from _format_spots(report, f"Largest hash tags{about}", "hash tag", report.large_tags)
    yield from _format_spots(report, f"Largest keys{about}", "key", report.large_keys)


def _format_moves(report: PlanReport) -> Iterator[str]:
    """Yield the HTML of the section "What should move?", if the report has one layout to which that applies."""
    if (layout := layout_tables.choose_layout_to_balance(report)) is not None:
        text = "\n".join(layout_tables.format_moves(report, layout))
        yield "<h2>What should move?</h2>" + _make_scrollable(f"<pre>{escape(text)}</pre>")


def _format_spots(report: PlanReport, title: str, noun: str, spots: Sequence[HotSpot]) -> Iterator[str]:
    """Yield an HTML table of the hot or large keys or tags in `spots`, under `title`. Yields nothing if it is empty.

    `noun`, such as "key", is the heading of the first column.
    """
    columns = {noun: [_code(spot.name) for spot in spots], "slot": [str(spot.slot) for spot in spots]}
    if noun != "key":
        columns["keys"] = [f"{spot.keys:,}" for spot in spots]
    if report.requests:
        columns["requests"] = [
            f"{spot.requests:,} ({wording.format_request_share(report, spot.requests)})" for spot in spots
        ]
    if report.memory:
        columns["memory"] = [format_bytes(spot.memory) for spot in spots]
    if spots:
        yield f"<h3>{title}</h3>" + _format_table(list(columns), zip(*columns.values(), strict=True), 0)
