"""Generates the reference of the Python API from signatures and docstrings. The lists here say which names are public."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from deploy.manual.markup import escape_text, format_block, format_table, join_page
from hashslot import (
    Cluster,
    ExplorationError,
    NodeHandle,
    NotStarted,
    RequestFault,
    SentinelGroup,
    Server,
    experiment,
    factories,
    plan,
    simulate,
)
from hashslot.containers import HashslotClusterContainer
from hashslot.plan.report import PlanReport

_INTRODUCTION = """
# Python API

This page lists the public classes and functions with their signatures. Everything else in the package is internal.
[Test with Redis fixtures](testing.md) shows them in use.

```python
from hashslot import Cluster, ExplorationError, NodeHandle, NotStarted, RequestFault, SentinelGroup, Server
from hashslot import experiment, factories, plan, simulate
from hashslot.containers import HashslotClusterContainer
```

The signatures use these further types:

| Type | Meaning |
|---|---|
| `AllowedErrors` | An exception class, or a tuple of them. |
| `ClientT` | The type of the client that `connect` creates. |
| `ConnectOptions` | A login and TLS settings. A `redis://` or `rediss://` URL as the source can give the login instead. |
| `DataLoader` | A function that receives a redis-py client and writes data through it. |
| `Duration` | A string such as `"500ms"` or `"2min"`, or a number: seconds in the fixtures, milliseconds in the simulator. |
| `ExperimentSource` | A built-in name, the path of a TOML file, a list of steps, or a function that returns one. |
| `Fixture` | A pytest fixture, with the type of the value that a test receives. |
| `InjectedFault` | One of the names that [`answer`](#answer) lists, such as `"LOST"`. |
| `Key` | A key, as `str` or `bytes`. |
| `Moment` | A `datetime`, a Unix time in seconds, or an ISO 8601 string. Without a time zone, it is local time. |
| `NodeName` | A node's handle, number, port, address or ID. Any other string is a key, and stands for its primary. |
| `NodeNames` | A `NodeName`, an availability zone, or a list of these. |
| `Run` | One run of an exploration, which you use in a `with` statement. |
| `SeedLayer` | A set of changes to the servers. Pass it on to `keep_changes` or `drop_changes` as it is. |
| `Version` | A Redis version, such as `"7.2"`, `7` or `(7, 2)`. |
"""
_SHARED_NOTE = """\
`Cluster`, `Server` and `SentinelGroup` all have the members below. Use them in a `with` or `async with` block, or call
`start` and `close`. The attribute `nodes` lists all nodes as [`NodeHandle`](#nodehandle) objects, `password` is the
clients' password, and `tls_options` holds redis-py's arguments for TLS.

In `settings`, the directives `rename-command`, `user`, `include` and `loadmodule` also take a list. `tls=True`
generates certificates, unless `settings` has `tls-cert-file`, `tls-key-file` and `tls-ca-cert-file`."""
_SHARED_MEMBERS = {
    "Starting and connecting": "start close host port ports url connect node",
    "Seed data and the reset": "reset renew load read_changes keep_changes drop_changes",
    "The clock": "advance set_time freeze unfreeze time",
    "Faults of nodes": "kill pause partition lag slow drop_connections restart lose_writes checkpoint heal",
    "Faults of requests": "answer delay",
    "Exploration and reports": "explore explore_runs report",
}
_OWN_MEMBERS = {
    Cluster: (
        "get_client get_async_client endpoint endpoint_url change_addresses replicas_of failover "
        "move_slot start_move finish_move undo_move unassign_slot add_shard remove_shard"
    ),
    Server: "get_client get_async_client unixsocket",
    SentinelGroup: "get_client get_async_client service_name primary replicas sentinels sentinel_password failover",
}
_CONTAINER_NOTE = """\
It also has the `host`, `port`, `url`, `password`, `get_client`, `get_async_client` and `connect` of `Cluster`.
`addresses` lists the addresses of all nodes, `containers` lists the containers, and `control_address` is the control
port's address."""
_FACTORIES = (
    "redis_cluster_proc redis_cluster_noproc redis_cluster redis_cluster_async redis_node_proc redis_node redis_node_async "
    "redis_sentinel_proc redis_sentinel redis_sentinel_async"
)
_SIMULATED_MEMBERS = (
    "time_ms run run_until_served kill power_off restart start pause partition lag slow lose failover heal figures"
)
_SCENARIO_HELPERS = "resolve_name key_slot measure_bus_traffic wrap_key_source load_key_weights place_keys"
_SIGNATURE_WIDTH = 80


def _format_signature(name: str, target: Any) -> str:
    """Return the signature of a function or class as a code block, with one parameter per line if it is long."""
    signature = inspect.signature(target)
    parts: list[str] = []
    for parameter in signature.parameters.values():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        if parameter.name != "self":
            bare = parameter.replace(annotation=parameter.empty, default=parameter.empty)
            default = "" if parameter.default is parameter.empty else f" = {parameter.default!r}"
            parts.append(f"{bare}: {parameter.annotation}{default}")
    result = "" if inspect.isclass(target) else f" -> {signature.return_annotation}"
    text = f"{name}({', '.join(parts)}){result}"
    if len(text) > _SIGNATURE_WIDTH:
        text = "\n".join([f"{name}(", *(f"    {part}," for part in parts), f"){result}"])
    return format_block(text, "python3")


def convert_docstring(docstring: str) -> Iterator[str]:
    """Yield the Markdown blocks of a docstring with the sections Args, Attributes, Raises and Example."""
    for paragraph in re.split(r"\n\n(?=\S)", docstring):
        label, _, body = paragraph.partition(":\n")
        if label == "Example":
            yield format_block(textwrap.dedent(body), "python")
        elif label in ("Args", "Attributes"):
            entries = (entry.partition(": ") for entry in re.split(r"\n(?=\S)", textwrap.dedent(body)))
            rows = ((f"`{names}`", escape_text(text)) for names, _, text in entries)
            yield format_table(("Argument" if label == "Args" else "Attribute", "Meaning"), rows)
        else:
            yield escape_text(paragraph).replace("Raises:", "**Raises:**", 1)


def _describe(level: int, name: str, target: Any, *, is_called: bool = True) -> Iterator[str]:
    """Yield the heading, signature and documentation of `target`. The signature is left out unless `is_called`."""
    yield f"{'#' * level} `{name}`"
    if is_called and not isinstance(target, property | cached_property):
        yield _format_signature(name.rpartition(".")[2], target)
    yield from convert_docstring(inspect.getdoc(target) or "")


def _describe_members(level: int, prefix: str, owner: object, names: str) -> Iterator[str]:
    """Yield the documentation of the space-separated members `names` of a class or module."""
    for name in names.split():
        yield from _describe(level, prefix + name, getattr(owner, name))


def _describe_servers() -> Iterator[str]:
    """Yield the sections on the classes that run local processes."""
    for kind, names in _OWN_MEMBERS.items():
        yield from _describe(2, kind.__name__, kind)
        yield "It has the [shared members](#shared-members), and also the following ones."
        yield from _describe_members(3, f"{kind.__name__}.", kind, names)
    yield from ("## Shared members", _SHARED_NOTE)
    for heading, names in _SHARED_MEMBERS.items():
        yield f"### {heading}"
        yield from _describe_members(4, "", Cluster, names)
    for result, names in (NodeHandle, "address"), (RequestFault, "fired"), (NotStarted, ""), (ExplorationError, ""):
        yield from _describe(2, result.__name__, result, is_called=False)
        yield from _describe_members(3, f"{result.__name__}.", result, names)


def _describe_tools() -> Iterator[str]:
    """Yield the sections on fixtures, containers, planning and simulation."""
    yield "## `factories`"
    yield "These functions create pytest fixtures. Assign the result to a name in a test module or in `conftest.py`."
    yield from _describe_members(3, "factories.", factories, _FACTORIES)
    yield from _describe(2, "HashslotClusterContainer", HashslotClusterContainer)
    yield _CONTAINER_NOTE
    yield from _describe_members(3, "HashslotClusterContainer.", HashslotClusterContainer, "start stop")
    yield from ("## `plan`", "This module does what [`hashslot plan`](plan.md) does. Its report has the fields of `--json`.")
    yield from _describe_members(3, "plan.", plan, "run")
    yield from _describe(3, "PlanReport", PlanReport, is_called=False)
    yield from _describe_members(4, "PlanReport.", PlanReport, "passes_check text json html")
    yield from _describe(3, "plan.PlanError", plan.PlanError, is_called=False)
    yield from _describe_members(4, "plan.PlanError.", plan.PlanError, "with_source without_excerpt")
    yield from (
        "## `experiment`",
        "This module runs [experiments on real servers](experiments.md). `experiment.READY` names the built-in ones.",
        "`experiment.ScenarioError` is the same class as `simulate.ScenarioError`.",
    )
    yield from _describe_members(3, "experiment.", experiment, "run")
    yield from _describe(3, "experiment.Report", experiment.Report, is_called=False)
    yield from _describe_members(4, "experiment.Report.", experiment.Report, "phases intervals notes table svg")
    yield "## `simulate`"
    yield "This module runs [the simulator](simulation.md). `simulate.READY` names the built-in scenarios."
    yield from _describe_members(3, "simulate.", simulate, "run")
    yield from _describe(3, "simulate.Report", simulate.Report, is_called=False)
    yield from _describe_members(
        4, "simulate.Report.", simulate.Report, "rows table csv json_lines svg timeline swept figures seeds"
    )
    yield from _describe(3, "simulate.Cluster", simulate.Cluster)
    yield from _describe_members(4, "simulate.Cluster.", simulate.Cluster, _SIMULATED_MEMBERS)
    yield from _describe(3, "simulate.ScenarioError", simulate.ScenarioError, is_called=False)
    yield "## Helpers for scenarios"
    yield "The built-in scenarios use these names of `simulate`, and yours can too. `simulate.SLOT_COUNT` is 16,384."
    yield from _describe_members(3, "simulate.", simulate, _SCENARIO_HELPERS)
    yield from _describe(3, "simulate.KeySource", simulate.KeySource)
    yield from _describe_members(4, "simulate.KeySource.", simulate.KeySource, "description")
    yield from _describe(3, "simulate.SlotLayout", simulate.SlotLayout)
    yield from _describe_members(
        4, "simulate.SlotLayout.", simulate.SlotLayout, "shares moved_keys save measure_by rebalance resize"
    )


def render_page() -> str:
    """Return the manual's reference page for the Python API, as Markdown."""
    return join_page(_INTRODUCTION, [*_describe_servers(), *_describe_tools()])
