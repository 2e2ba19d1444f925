"""The notation of the command table (`command_rows.py`), and the requests that a row stands for.

A row is one step: a request, or several that are separated by `|`. It has these placeholders:

    <i>  the number of the step
    <k>  one of the keys that take turns, and <j> the next one
    <n>  how often <k> has come up before, so that <k> and <n> name another element in each step
    <s>  the size of the values, and <h> half of it
    <m#>, <#,m#>  one or two arguments for each number below the size, which replaces the `#`
    <sha>  the digest of `SCRIPT`
    <dump>  the payload of the row's first key

A key such as `hash:7` exists before the first step if its prefix names a fixture (`row_fixtures.py`). So do the keys
after a ` # ` at the end of the row. These marks may precede a row, in this order:

    [N,M]  These variables of the command's `complexity` grow with the size, or the noun after its "per".
           Without this mark, the cost must not grow.
    *64    The benchmark runs at most this many steps.
    ~      The replies differ between servers.
    !      The reply is an error.
"""

import math
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Command, Flag
from tests.support.generators.row_fixtures import BYTE_FIXTURES, SIZED_FIXTURES, get_fixture_name, list_fixture_requests

SIZES = (10, 1_000, 100_000)
STEPS = 640
_ELEMENTS_PER_RUN = 48_000
_BYTES_PER_ELEMENT = 64
_ROW = re.compile(r"^(?:\[([A-Za-z,]+)\] )?(?:\*(\d+) )?([~!]?)(.+?)(?: # ([\w: <>]+))?$", re.MULTILINE)
_REPETITION = re.compile(r"<([\w:,#-]*#[\w:,#-]*)>")


@dataclass(frozen=True)
class Row:
    """One row. `needs` names the keys that its requests do not, and `growing` the variables in its brackets."""

    text: str
    growing: frozenset[str]
    max_steps: int
    varies: bool
    fails: bool
    needs: tuple[str, ...]

    @cached_property
    def commands(self) -> list[Command]:
        """The command of each request, unless it is unknown."""
        requests = [request.encode().split() for request in self.text.split(" | ")]
        return [COMMANDS.resolve(args) for args in requests if COMMANDS.find(args[0])]

    @property
    def writes(self) -> bool:
        """Whether the row may change the data."""
        return any(Flag.READONLY not in command.flags for command in self.commands)

    @property
    def eviction_policy(self) -> str:
        """A `maxmemory-policy` under which the row works."""
        return "allkeys-lfu" if "OBJECT FREQ" in self.text else "noeviction"

    @cached_property
    def _sized_keys(self) -> list[tuple[str, str]]:
        """The prefix and the placeholder of each key whose value depends on the size."""
        keys = re.findall(r"(\w+):(<\w>|\d+)", " ".join([self.text, *self.needs]))
        return [(prefix, number) for prefix, number in keys if prefix in SIZED_FIXTURES]

    @property
    def is_sized(self) -> bool:
        """Whether the size makes a difference."""
        return bool(self._sized_keys or self.growing)

    def count_steps(self, size: int) -> int:
        """Return the length of a benchmark's run. It is short if each step visits a whole value, or uses one up."""
        if not (self.growing or any(number == "<i>" for _, number in self._sized_keys)):
            return self.max_steps
        is_bytes = self._sized_keys and all(prefix in BYTE_FIXTURES for prefix, _ in self._sized_keys)
        elements = size / _BYTES_PER_ELEMENT if is_bytes else size
        return min(self.max_steps, math.ceil(_ELEMENTS_PER_RUN / elements))


@dataclass(frozen=True)
class RowRun:
    """The first `steps` steps of a row, on values of one size."""

    row: Row
    size: int = SIZES[0]
    steps: int = 1

    def _fill_in(self, text: str, step: int) -> str:
        key_count = math.ceil(2 * self.steps / self.size)  # Each step may remove two elements.
        turn, key = divmod(step, key_count)
        for name, value in ("i", step), ("k", key), ("j", key + 1), ("n", turn), ("s", self.size), ("h", self.size // 2):
            text = text.replace(f"<{name}>", str(value))
        return text

    @cached_property
    def _expanded_text(self) -> str:
        def repeat(found: re.Match[str]) -> str:
            return " ".join(found[1].replace(",", " ").replace("#", str(number)) for number in range(self.size))

        return _REPETITION.sub(repeat, self.row.text)

    def list_requests(self, step: int = 0) -> list[list[str]]:
        """Return the arguments of each request of a step. `<sha>` and `<dump>` remain, since a server supplies them."""
        return [request.split() for request in self._fill_in(self._expanded_text, step).split(" | ")]

    @cached_property
    def keys(self) -> tuple[str, ...]:
        """The keys that must exist before the first step."""
        candidates = " ".join(word for word in [*self.row.text.split(), *self.row.needs] if ":" in word)
        words = (word for step in range(self.steps) for word in self._fill_in(candidates, step).split())
        return tuple(filter(get_fixture_name, dict.fromkeys(words)))

    def list_setup(self) -> Iterator[str]:
        """Yield the requests that create the keys."""
        for key in self.keys:
            yield from list_fixture_requests(key, self.size)


def parse_rows(lines: str) -> dict[str, Row]:
    """Return the rows in `lines`, by their text."""
    rows = {}
    for variables, steps, mark, text, needs in _ROW.findall(lines):
        growing = frozenset(variables.replace(",", " ").split())
        rows[text] = Row(text, growing, int(steps or STEPS), mark == "~", mark == "!", tuple(needs.split()))
    return rows
