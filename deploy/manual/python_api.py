"""Generates the reference of the Python API from signatures and docstrings. The lists here say which names are public."""

import inspect
import re
import textwrap
from annotationlib import Format
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from deploy.manual.markup import escape_text, format_block, format_definitions, format_table, join_page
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
from hashslot.plan.reports.report import PlanReport

_INTRODUCTION = """
# Python API

This page lists the public classes and functions with their signatures. Everything else in the package is internal.
[Test with Redis fixtures](testing.md) shows them in use.

```python
from hashslot import Cluster, ExplorationError, NodeHandle, NotStarted, RequestFault, SentinelGroup, Server
from hashslot import experiment, factories, plan, simulate
from hashslot.containers import HashslotClusterContainer
```

The package is typed, so your editor shows the type of each argument, and `help()` shows examples. These conventions apply
throughout:

- A duration is a string such as `"500ms"` or `"2min"`, or a number: seconds in the fixtures, milliseconds in the simulator.
- A point in time is a `datetime`, a Unix time in seconds, or an ISO 8601 string. Without a time zone, it is local time.
- A key is a `str` or `bytes`. Where a method of the fixtures expects a node, a key stands for its primary ([`node`](#node)).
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
_SCENARIO_HELPERS = (
    "resolve_name key_slot measure_bus_traffic wrap_key_source load_key_weights place_keys measure_chance_imbalance"
)
_SIGNATURE_WIDTH = 100


def _format_signature(name: str, target: Any) -> str:
    """Return the signature of a function or class as a code block, with its defaults and the type of its result."""
    signature = inspect.signature(target, annotation_format=Format.STRING)
    parameters = [each.replace(annotation=each.empty) for each in signature.parameters.values() if each.name != "self"]
    text = f"{name}{inspect.Signature(parameters)}"
    if not inspect.isclass(target) and signature.return_annotation != "None":
        text += f" -> {signature.return_annotation}"
    text = textwrap.fill(text, _SIGNATURE_WIDTH, subsequent_indent="    ", break_long_words=False, break_on_hyphens=False)
    return format_block(text, "python3")


def convert_docstring(docstring: str) -> Iterator[str]:
    """Yield the Markdown blocks of a docstring with the sections Args, Attributes and Raises. An Example is left out."""
    for paragraph in re.split(r"\n\n(?=\S)", docstring):
        label, _, body = paragraph.partition(":\n")
        entries = [entry.partition(": ")[::2] for entry in re.split(r"\n(?=\S)", textwrap.dedent(body))]
        if label == "Args":
            yield format_definitions(entries)
        elif label == "Attributes":
            yield format_table(("Attribute", "Meaning"), ((f"`{names}`", escape_text(text)) for names, text in entries))
        elif label != "Example":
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
        4,
        "simulate.SlotLayout.",
        simulate.SlotLayout,
        "shares memory notes moves moved_keys describe_moves save measure_by limit_memory rebalance resize",
    )


def render_page() -> str:
    """Return the manual's reference page for the Python API, as Markdown."""
    return join_page(_INTRODUCTION, [*_describe_servers(), *_describe_tools()])
