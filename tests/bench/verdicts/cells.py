"""The benchmark's cells, and the ways to select them. No I/O."""

import hashlib
from collections.abc import Sequence
from itertools import product
from string import ascii_lowercase
from typing import NamedTuple

BUGS = (
    "double-write",
    "lost-ttl",
    "swallowed-error",
    "fail-open",
    "dropped-job",
    "leaked-lock",
    "half-update",
    "cached-error",
    "new-token",
    "repeated-operation",
    "busy-retry",
    "missed-handler",
    "unchecked-release",
)
FORMS = ("broken", "correct")


class Cell(NamedTuple):
    """One form of an application, on one host and with one kind of client."""

    bug: str
    host: str
    client: str
    form: str

    @property
    def name(self) -> str:
        """The name of the cell's package."""
        return "__".join(self).replace("-", "_")

    @property
    def key_prefix(self) -> str:
        """Seven letters that stand for the cell. Reports shorten long keys, and take digits for a part that varies."""
        digest = hashlib.sha256(self.name.encode()).digest()
        return "".join(ascii_lowercase[byte % len(ascii_lowercase)] for byte in digest[:7])


def list_all_cells(bugs: Sequence[str], hosts: Sequence[str], clients: Sequence[str]) -> list[Cell]:
    """Return both forms of every combination."""
    return [Cell(*parts) for parts in product(bugs, hosts, clients, FORMS)]


def list_covering_cells(bugs: Sequence[str], hosts: Sequence[str], clients: Sequence[str]) -> list[Cell]:
    """Return both forms of the fewest combinations that have each pair of a bug, a host and a client.

    The two longest lists are combined in full, and the third takes turns, as in a Latin square.
    """
    dimensions = {"bug": bugs, "host": hosts, "client": clients}
    shortest, *longer = sorted(dimensions, key=lambda name: len(dimensions[name]))
    cells = []
    for cell in list_all_cells(bugs, hosts, clients):
        positions = {name: values.index(getattr(cell, name)) for name, values in dimensions.items()}
        if sum(positions[name] for name in longer) % len(dimensions[shortest]) == positions[shortest]:
            cells.append(cell)
    return cells


def list_sample_cells(bugs: Sequence[str], hosts: Sequence[str], clients: Sequence[str]) -> list[Cell]:
    """Return both forms of the fewest combinations that have each bug and each host, with the clients in rotation."""
    return [
        Cell(bugs[index % len(bugs)], hosts[index % len(hosts)], clients[7 * index % len(clients)], form)
        for index in range(max(len(bugs), len(hosts)))
        for form in FORMS
    ]
