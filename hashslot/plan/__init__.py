"""Plan a cluster for an application's own workload. docs/plan.md describes the sources and the report.

Example:
    from hashslot import plan

    report = plan.run("shop.log", "dump.rdb", shards=[3, 5], tags=["user:{*}:*"])  # a notebook displays it
    assert report.runs_on_cluster, report.text()
    report.layouts[0].busiest_to_mean

Other modules are imported on first use, because `hashslot --help` imports this package.
"""

import os
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING

from hashslot.plan.options import DEFAULT_MONITOR_S, DEFAULT_SHARDS, PlanError

if TYPE_CHECKING:
    from hashslot.client.options import ConnectOptions
    from hashslot.plan.reports.report import PlanReport


def run(
    *sources: str | os.PathLike[str],
    shards: int | Iterable[int] = DEFAULT_SHARDS,
    tags: str | Iterable[str] = (),
    monitor_s: float = DEFAULT_MONITOR_S,
    connect_options: ConnectOptions | None = None,
    on_progress: Callable[[str, float | None], None] | None = None,
    hide_keys: bool = False,
    accept: str | Iterable[str] = (),
    target: str | os.PathLike[str] | None = None,
    max_bytes: int | None = None,
) -> PlanReport:
    """Read `sources` as one workload, and report whether it runs on a cluster, what would fix it, and each shard's load.

    Args:
        sources: MONITOR logs, key lists, RDB files, AOFs, saved slot statistics, or running servers (HOST:PORT, PORT, or a
            `redis://` or `rediss://` URL with a login).
        shards: The numbers of shards to compare.
        tags: Report as if keys had these hash tags, such as "user:{*}:*", or "+{app}*" for an added prefix.
        monitor_s: How long to run MONITOR on a running server, which slows it down. With 0, only its keys are measured.
        connect_options: The login and TLS options for running servers.
        on_progress: Receives the name of a source and the fraction that has been read, or None if that is unknown.
        hide_keys: Replace the names of keys by placeholders, so that the report can be shared.
        accept: Known problems that are only counted, each as `KIND[:COMMAND[:KEYS]]`, such as "single-node:KEYS".
        target: Also list what this managed service would refuse: a name such as "elasticache", or a target file.
        max_bytes: The most memory that balancing may leave on one shard.

    Raises: PlanError if a source cannot be read or understood, or an argument is invalid.
    """
    from hashslot.plan.analysis import analyze_sources
    from hashslot.plan.reading.sources import WorkloadSource, expand_port
    from hashslot.plan.refusals import read_target
    from hashslot.plan.reports.hidden_keys import hide_key_names

    tags = [tags] if isinstance(tags, str) else list(tags)
    open_source = partial(
        WorkloadSource,
        connect_options=connect_options,
        monitor_s=monitor_s,
        on_progress=on_progress,
        needs_all_keys=bool(tags) or max_bytes is not None,
    )
    try:
        report = analyze_sources(
            [open_source(name) for name in map(expand_port, sources)],
            [shards] if isinstance(shards, int) else list(shards),
            tags,
            [accept] if isinstance(accept, str) else list(accept),
            read_target(target) if target else None,
            max_bytes,
        )
    except PlanError as error:
        raise (error.without_excerpt() if hide_keys else error) from None
    if hide_keys:
        hide_key_names(report)
    return report


__all__ = ["PlanError", "run"]
