"""Key sets for scenarios: generated, read from a source, or returned by a user's function. Performs I/O: files, sockets.

Each key has a weight. A key that occurs twice in the input is requested twice as often.
"""

import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property
from math import inf
from numbers import Real
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from hashslot.plan.options import DEFAULT_MONITOR_S, PlanError, format_monitor_warning
from hashslot.simulation.user_files import execute_user_file
from hashslot.simulation.values import ScenarioError

if TYPE_CHECKING:
    from hashslot.plan.totals.workload import WorkloadTotals

ZIPF_EXPONENT = 1.0
KEYS_PER_TAG = 10
GENERATED_KEY_SETS = ("uniform", "zipf", "tagged")


class WeightedKeys:
    """A program's mapping from keys to their weights, as the single value of a parameter."""

    def __init__(self, weights: Mapping[Any, Any]) -> None:
        """Wrap `weights`. Raises: ScenarioError unless they are finite numbers from 0 up, and not all 0."""
        are_valid = all(isinstance(weight, Real) and 0 <= float(weight) < inf for weight in weights.values())
        if not are_valid or not any(weights.values()):
            raise ScenarioError("A dict of keys must give each its weight, such as its bytes: {'a': 100, 'b': 5}.")
        self._weights = {_encode_key(key): float(weight) for key, weight in weights.items()}
        self.__name__ = f"dict of {len(weights):,}"

    def __call__(self) -> Mapping[bytes, float]:
        """Return the weight of each key."""
        return self._weights


def _encode_key(key: object) -> bytes:
    """Return `key` as a client would send it."""
    return key if isinstance(key, bytes) else str(key).encode()


class KeySource:
    """A source of `hashslot plan`, such as a MONITOR log, as the value of a scenario's parameter.

    It is read only once. Call it to get the weight of each key: its number of requests or, if the source has no requests,
    its memory usage. As a parameter's value, it keeps all runs in the calling process.

    Args:
        name: A file, or the address of a server.

    Raises: ScenarioError if `name` is neither a file nor a server.
    """

    def __init__(self, name: str) -> None:
        """Prepare to read keys from the file or server `name`. Raises: ScenarioError if it is neither."""
        from hashslot.plan.reading.sources import WorkloadSource

        with convert_plan_errors():
            self._source = WorkloadSource(name)
        self.__name__ = self._source.name

    @cached_property
    def _workload(self) -> WorkloadTotals:
        """The request and key statistics read from this file or server.

        Raises: ScenarioError if it cannot be read or understood.
        """
        from hashslot.formats.tag_rules import TagRules
        from hashslot.plan.totals.workload import WorkloadTotals

        if self._source.is_server:
            print(format_monitor_warning(DEFAULT_MONITOR_S), file=sys.stderr)
        workload = WorkloadTotals(TagRules())
        with convert_plan_errors():
            workload.add_source(self._source)
        return workload

    @cached_property
    def description(self) -> str:
        """The source's format, its numbers of requests and keys, and its hottest keys and hash tags."""
        from hashslot.plan.analysis import build_report, summarize_source
        from hashslot.plan.reports.text_report import format_limits, format_sources

        with convert_plan_errors():
            report = build_report(self._workload, [summarize_source(self._source)], [1])
        return "\n".join([*format_sources(report), *format_limits(report)])

    @cached_property
    def _weights(self) -> dict[bytes, float]:
        """The weight of each key: its number of requests or, if the source has no requests, its memory usage."""
        table = self._workload.keys
        usages = table.usage if table.is_exact else table.draw_representatives(table.sum_slots())
        for metric in ("requests", "memory"):
            if any(getattr(usage, metric) for usage in usages.values()):
                return {key: float(getattr(usage, metric)) for key, usage in usages.items()}
        raise ScenarioError(f"No keys found in {self.__name__}. Give a MONITOR log, a list of keys or an RDB file.")

    def __call__(self) -> Mapping[bytes, float]:
        """Return the weight of each key: its number of requests or, if the source has no requests, its memory usage.

        If the source has very many keys, the result holds only a representative sample.

        Raises: ScenarioError if the source cannot be read, or names no key.
        """
        return self._weights


def read_workload(source: KeySource) -> WorkloadTotals:
    """Return the request and key statistics of `source`. Raises: ScenarioError if it cannot be read or understood."""
    return source._workload


@contextmanager
def convert_plan_errors() -> Iterator[None]:
    """Raise a ScenarioError in place of any PlanError, with the same message."""
    try:
        yield
    except PlanError as error:
        raise ScenarioError(str(error)) from None


def wrap_key_source(keys: Any) -> Any:
    """Return a `KeySource` if the scenario parameter `keys` names a file or a server, and otherwise `keys` unchanged."""
    is_source = isinstance(keys, str) and keys not in GENERATED_KEY_SETS and ".py:" not in keys
    return _open_key_source(keys) if is_source else keys


def _open_key_source(name: str) -> KeySource:
    """Return the `KeySource` for `name`, such as the path of a MONITOR log or of a list of keys.

    Raises: ScenarioError if `name` is not a valid source. The message lists the choices for a scenario's `keys` parameter.
    """
    try:
        return KeySource(name)
    except ScenarioError as error:
        choices = f"{', '.join(GENERATED_KEY_SETS)}, a MONITOR log, a file with one key per line, or FILE.py:FUNCTION"
        raise ScenarioError(f"{error} keys can be {choices}.") from None


def zipf_weights(count: int, skew: float) -> list[float]:
    """Return the request shares of `count` keys under Zipf's law with the exponent `skew`, largest first. They sum to 1."""
    weights = [(index + 1) ** -skew for index in range(count)]
    total = sum(weights)
    return [weight / total for weight in weights]


def load_key_weights(source: str | Callable[[], Iterable[str | bytes]], count: int, seed: int) -> Mapping[bytes, float]:
    """Return the keys that `source` describes, each with its relative request frequency.

    Args:
        source: "uniform", "zipf" or "tagged" (keys share hash tags of uneven popularity), which generate keys. Or a source
            of `hashslot plan`, such as a MONITOR log. Or a function that returns keys, or its name as `FILE.py:FUNCTION`.
        count: The number of keys to generate.
        seed: The same seed generates the same keys.

    Raises: ScenarioError if the source does not exist, is empty or is not understood.
    """
    if isinstance(source, KeySource | WeightedKeys):
        return source()
    if callable(source):
        return count_keys(source(), "the function")
    if source == "uniform":
        return {b"key:%d:%d" % (seed, index): 1.0 for index in range(count)}
    if source == "zipf":
        return {b"key:%d:%d" % (seed, index): weight for index, weight in enumerate(zipf_weights(count, ZIPF_EXPONENT))}
    if source == "tagged":
        tags = max(1, count // KEYS_PER_TAG)
        drawn = Random(f"{seed} tags").choices(range(tags), zipf_weights(tags, ZIPF_EXPONENT), k=count)
        return {b"{user:%d:%d}:%d" % (seed, tag, index): 1.0 for index, tag in enumerate(drawn)}
    if ".py:" in source:
        return count_keys(load_function(source)(), source)
    return _open_key_source(source)()


def count_keys(keys: Iterable[str | bytes], source_name: str) -> Mapping[bytes, float]:
    """Return the number of occurrences of each of `keys`.

    Raises: ScenarioError, naming `source_name`, if there are no keys.
    """
    counts = Counter(map(_encode_key, keys))
    if not counts:
        raise ScenarioError(f"No keys found in {source_name}. It must return at least one.")
    return {key: float(number) for key, number in counts.items()}


def load_function(reference: str) -> Callable[..., Any]:
    """Execute the file in `reference`, which has the form `FILE.py:FUNCTION`, and return the function.

    Raises: ScenarioError if the file or the function does not exist.
    """
    name, _, function = reference.rpartition(":")
    path = Path(name)
    if not path.is_file():
        raise ScenarioError(f"File not found: {name}")
    found = getattr(execute_user_file(path, path.stem), function, None)
    if not callable(found):
        raise ScenarioError(f"{name} has no function {function!r}")
    return found  # type: ignore[no-any-return]
