"""The text of `hashslot simulate SCENARIO --help`."""

from collections.abc import Mapping
from typing import Any

from hashslot.formats.tables import format_table
from hashslot.simulation.values import LABELS, format_name, list_values
from hashslot.sweeps.labels import label_value
from hashslot.sweeps.scenario import Scenario

_MEANINGS = LABELS | {
    "nodes": "all nodes, including replicas; or give shards",
    "zones": "availability zones",
    "sync": "1 turns on synchronous replication",
}


def format_scenario_help(scenario: Scenario, command: str, meanings: Mapping[str, str] = _MEANINGS) -> str:
    """Return the question, the description and the parameters of `scenario`. `command` is the one that runs it."""
    defaults = dict(scenario.defaults)
    if scenario.shards:
        del defaults["nodes"]
        defaults["shards"] = scenario.shards
    rows = [[format_name(name), _format_default(default), meanings.get(name, "")] for name, default in defaults.items()]
    paragraphs = [
        f"Usage: {command} {scenario.source} [PARAMETER=VALUE[,VALUE]...]... [OPTIONS]",
        scenario.question,
        scenario.description,
        format_table(["parameter", "default", "meaning"], rows) if rows else "It has no parameters.",
        f"Every combination of values is run. `{command} --help` lists the options.",
    ]
    return "\n\n".join(filter(None, paragraphs))


def _format_default(default: Any) -> str:
    """Return a parameter's default as it would be typed, or "" if it has none."""
    return ",".join(str(label_value(value)) for value in list_values(default) if value is not None)
